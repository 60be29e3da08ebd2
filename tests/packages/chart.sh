# shellcheck shell=bash
# Checks the Helm chart against a Kubernetes API server. There are no nodes, so the check runs the pod's container itself.
# shellcheck source=tests/packages/lib.sh
source tests/packages/lib.sh

readonly CHART=packaging/helm/connect-node
readonly REQUIRED=(--set image.repository=localhost/worker --set config.bootstrap.servers=kafka:9092
    --set config.group.id=orders)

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

# renders TEXT OPTION...: checks that the manifests or the notes contain a text.
renders() {
    local output
    output=$(helm install other "$CHART" --dry-run=client "${REQUIRED[@]}" "${@:2}") || fail "cannot render ${*:2}"
    grep -qF -- "$1" <<<"$output"
}

# has OBJECT CONDITION: checks an installed object with a jq expression.
has() {
    kubectl get "$1" -o json | jq -e "$2" >/dev/null
}

# count_subchart_deployments ENABLED
count_subchart_deployments() {
    mkdir -p "$WORK/parent/charts"
    cp -r "$CHART" "$WORK/parent/charts"
    jq -n '{apiVersion: "v2", name: "parent", version: "1.0.0",
        dependencies: [{name: "connect-node", version: "*", condition: "connect-node.enabled"}]}' >"$WORK/parent/Chart.yaml"
    helm template "$WORK/parent" --set "connect-node.enabled=$1" \
        --set connect-node.image.repository=worker,connect-node.config.bootstrap.servers=kafka:9092 |
        grep -c '^kind: Deployment'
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
expect "it requires an image" rejects 'image.repository is required' "${REQUIRED[@]:2}"
expect "it requires brokers" rejects 'must set bootstrap.servers' --set image.repository=localhost/worker
expect "it rejects a misspelt value" rejects replicaCount "${REQUIRED[@]}" --set replicaCount=3
expect "a parent chart can enable it" test "$(count_subchart_deployments true)" = 1
expect "a parent chart can disable it" test "$(count_subchart_deployments false)" = 0
expect "it accepts a large group" renders 'replicas: 511' --set replicas=511
for tag in 0 0.4 20250101; do
    echo "image: {tag: $tag}" >"$WORK/tag.yaml"
    expect "it accepts the tag $tag in a file" renders "worker:$tag\"" --values "$WORK/tag.yaml"
    expect "it accepts the tag $tag in an option" renders "worker:$tag\"" --set "image.tag=$tag"
done
expect "it warns that a numeric tag loses zeros" renders 'image.tag is a number' --values "$WORK/tag.yaml"
expect "it requires a group" rejects 'must set group.id' "${REQUIRED[@]:0:4}"
expect "it tells the workers their deployment" renders '"shop/other-connect-node"' --namespace shop
expect "the shutdown delay can be disabled" not renders preStop --set shutdownDelaySeconds=0
expect "a preStop hook replaces the delay" not renders sleep --set lifecycle.preStop.httpGet.port=rest
expect "it works with the values of version 0.3.0, as --reuse-values requires" \
    renders 'terminationGracePeriodSeconds: 60' \
    --set={shutdownDelaySeconds,lifecycle,service.appProtocol,networkPolicy.{mesh,extra}Ports}=null

start_api_server
logged kubectl kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
expect "the API server accepts it" logged helm helm install connect "$CHART" "${REQUIRED[@]}"
expect "it has all objects" logged kubectl kubectl get {deployment,service,poddisruptionbudget,networkpolicy}/connect
expect "a headless Service lists all pods" has service/connect-headless \
    '.spec | .clusterIP == "None" and .publishNotReadyAddresses and .ports[0].port == 8083'
expect "workers and clients can use the ports of meshes" has networkpolicy/connect \
    '.spec.ingress | all(.from and ([.ports[].port] | contains([8083, 4143, 15008])))'
expect "pods delay their shutdown" has deployment/connect '.spec.template.spec |
    .terminationGracePeriodSeconds == 63 and .containers[0].lifecycle.preStop.exec.command == ["sleep", "3"]'
expect "it accepts the longest release name" logged helm helm install "$(printf 'a%.0s' {1..53})" "$CHART" "${REQUIRED[@]}"
expect "its pods meet the restricted security standard" accepts_pod
expect "they cannot read secrets by default" not can get secret/database

expect "the API server accepts the optional parts" logged helm helm upgrade connect "$CHART" \
    --set image.repository=localhost/worker --values tests/packages/chart-values.yaml
expect "the pods are still accepted" accepts_pod
expect "they have both hooks" test "$(pod_container '.lifecycle | length')" = 2
expect "clients can use the extra port" has networkpolicy/connect 'any(.spec.ingress[1].ports[]; .port == 9404)'
for service in connect connect-headless; do
    expect "$service declares the protocol" has "service/$service" '.spec.ports[0].appProtocol == "tcp"'
done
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
