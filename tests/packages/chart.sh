# shellcheck shell=bash
# Checks the Helm chart against a Kubernetes API server. There are no nodes, so the check runs the pod's container itself.
# shellcheck source=tests/packages/lib.sh
source tests/packages/lib.sh

readonly CHART=packaging/helm/connect-node
readonly REQUIRED=(--set image.repository=localhost/worker --set config.bootstrap.servers=kafka:9092)

export KUBECONFIG=$WORK/kubeconfig KUBECACHEDIR=$WORK/cache HELM_CACHE_HOME=$WORK/cache

kubectl() {
    in_network kubectl "$@"
}

helm() {
    in_network helm "$@"
}

start_api_server() {
    openssl genrsa -out "$WORK/accounts.key" 2048
    echo test-token,admin,admin,system:masters >"$WORK/tokens.csv"
    start etcd etcd --data-dir "$WORK/etcd"
    start api-server kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$WORK" \
        --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
        --service-cluster-ip-range 10.0.0.0/24 --token-auth-file "$WORK/tokens.csv" --authorization-mode RBAC \
        --service-account-issuer https://localhost --service-account-key-file "$WORK/accounts.key" \
        --service-account-signing-key-file "$WORK/accounts.key"
    jq -n --arg authority "$WORK/apiserver.crt" '{
        apiVersion: "v1", kind: "Config", "current-context": "test",
        contexts: [{name: "test", context: {cluster: "test", user: "test"}}],
        clusters: [{name: "test", cluster: {server: "https://127.0.0.1:6443", "certificate-authority": $authority}}],
        users: [{name: "test", user: {token: "test-token"}}]}' | install -m 600 /dev/stdin "$KUBECONFIG"
    eventually api-server kubectl get --raw /readyz
    eventually api-server kubectl get namespace default
}

# rejects MESSAGE OPTION...: checks that the chart does not render.
rejects() {
    local output
    ! output=$(helm template "$CHART" "${@:2}" 2>&1) && grep -q "$1" <<<"$output"
}

accepts_pod() {
    kubectl get deployment connect -o json |
        jq '.spec.template * {apiVersion: "v1", kind: "Pod", metadata: {name: "worker"}}' >"$WORK/pod.json"
    logged kubectl kubectl create --dry-run=server --filename "$WORK/pod.json"
}

can() {
    kubectl auth can-i --quiet --as system:serviceaccount:default:connect "$@"
}

pod_container() {
    jq -r ".spec.containers[0] | $1" "$WORK/pod.json"
}

probe() {
    http "$REST$(pod_container ".$1Probe.httpGet.path")" >/dev/null 2>&1
}

install_conda_packages kubernetes-1.34 kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd
create_network

version=$("$DIST/connect-node" --version | cut -d ' ' -f 2)
expect "the chart has the version of the binary" grep -qx "appVersion: \"$version\"" "$CHART/Chart.yaml"
expect "it passes helm lint" logged helm helm lint --strict "$CHART" "${REQUIRED[@]}"
expect "it requires an image" rejects 'image.repository is required' --set config.bootstrap.servers=kafka:9092
expect "it requires brokers" rejects 'must set bootstrap.servers' --set image.repository=localhost/worker
expect "it rejects a misspelt value" rejects replicaCount "${REQUIRED[@]}" --set replicaCount=3

start_api_server
logged kubectl kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
expect "the API server accepts it" logged helm helm install connect "$CHART" "${REQUIRED[@]}"
expect "it has all objects" logged kubectl kubectl get {deployment,service,poddisruptionbudget,networkpolicy}/connect
expect "its pods meet the restricted security standard" accepts_pod
expect "they cannot read secrets by default" not can get secret/database

expect "the API server accepts the optional parts" logged helm helm upgrade connect "$CHART" \
    --set image.repository=localhost/worker --values tests/packages/chart-values.yaml
expect "the pods are still accepted" accepts_pod
expect "they can read the listed secret" can get secret/database
expect "they cannot read other secrets" not can get secret/kafka
expect "they cannot read config maps" not can get configmap/connect

mkdir "$WORK/config"
kubectl get configmap connect -o json | jq -r '.data["worker.properties"]' >"$WORK/config/worker.properties"
for line in offset.flush.interval.ms=1000000 config.storage.topic=orders-configs key.converter.schemas.enable=false \
    'access.control.allow.origin=https://ui\\.example\\.com' bootstrap.servers=kafka:9092,localhost:9092; do
    expect "the settings have $line" grep -qxF "$line" "$WORK/config/worker.properties"
done
kill -KILL "${processes[api-server]}" "${processes[etcd]}"
finish api-server 2>/dev/null || true
finish etcd 2>/dev/null || true

build_image worker
readarray -t arguments < <(pod_container '.args[]')
mounts=(--ro-bind "$WORK/config" "$(pod_container '.volumeMounts[] | select(.name == "config").mountPath')")
for path in $(pod_container '.volumeMounts[] | select(.name == "home" or .name == "tmp").mountPath'); do
    mounts+=(--perms 777 --tmpfs "$path")
done
start_container worker localhost/worker "${mounts[@]}" --remount-ro / -- "${arguments[@]}"
expect "without brokers, the startup probe passes" eventually worker probe startup
expect "without brokers, the liveness probe passes" probe liveness
expect "without brokers, the readiness probe fails" not probe readiness
start_kafka
expect "with a broker, the readiness probe passes" eventually worker probe readiness
expect "the worker stops gracefully" stop_container worker
