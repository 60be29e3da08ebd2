//! Generates the POM of a project whose dependencies are the files of a plugin.

use crate::artifact::Artifact;
use crate::provided;

pub(crate) struct Pom<'a> {
    pub artifacts: Vec<&'a Artifact>,
    /// The versions of transitive dependencies. They override version ranges, which may match newer releases by now.
    pub pinned: &'a [Artifact],
    /// Whether to exclude the libraries that the worker provides, with their dependencies.
    pub excludes_provided: bool,
}

impl Pom<'_> {
    /// Nothing needs escaping, because an [`Artifact`] consists of plain names.
    pub(super) fn to_xml(&self) -> String {
        let pinned: String = self.pinned.iter().map(|artifact| dependency(artifact, "")).collect();
        let direct: String =
            self.artifacts.iter().map(|artifact| dependency(artifact, &self.exclusions(artifact))).collect();

        format!(
            "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\n\
             <modelVersion>4.0.0</modelVersion>\n\
             <groupId>connect-node</groupId><artifactId>plugins-install</artifactId><version>0</version>\n\
             <packaging>pom</packaging>\n\
             <dependencyManagement><dependencies>\n{pinned}</dependencies></dependencyManagement>\n\
             <dependencies>\n{direct}</dependencies>\n\
             </project>\n"
        )
    }

    fn exclusions(&self, artifact: &Artifact) -> String {
        let exclusion = |(group, name): (&str, &str)| {
            format!("<exclusion><groupId>{group}</groupId><artifactId>{name}</artifactId></exclusion>")
        };

        let exclusions = if !artifact.is_jar() {
            // An archive already contains its dependencies.
            exclusion(("*", "*"))
        } else if self.excludes_provided {
            provided::libraries().map(exclusion).collect()
        } else {
            String::new()
        };
        format!("<exclusions>{exclusions}</exclusions>")
    }
}

fn dependency(artifact: &Artifact, exclusions: &str) -> String {
    let Artifact { group, name, version, extension, classifier } = artifact;
    let classifier = classifier.as_ref().map(|text| format!("<classifier>{text}</classifier>")).unwrap_or_default();

    format!(
        "<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version>\
         <type>{extension}</type>{classifier}{exclusions}</dependency>\n"
    )
}
