# shellcheck shell=bash
# Lints the GitHub workflows, which cannot run here.
# shellcheck source=tests/packages/lib.sh
source tests/packages/lib.sh

install_conda_packages actionlint-1.7 actionlint=1.7
expect "the workflows pass actionlint" actionlint .github/workflows/*.yml
