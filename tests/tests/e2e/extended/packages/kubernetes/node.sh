#!/bin/bash
# Runs Kubernetes with one node, as the first process in the namespaces of isolate.sh: node.sh DIR.
# The variables are those of node.rs. The network has no route to the machine.
set -euo pipefail
[ $$ = 1 ] || { echo 'run this script through isolate.sh' >&2; exit 1; }
dir=$1 bridge=10.244.0.1 services=10.96.0.0/16
cd "$dir"
mkdir logs cni

start() { "$@" >>"logs/$1" 2>&1 & }
# The test has the deadline.
retry() { until "$@" >logs/last-attempt 2>&1; do sleep 0.3; done; }
# Replaces the contents of a file, for this mount namespace only.
cover() {
    local file
    file=$(mktemp -p /run)
    printf '%s\n' "${@:2}" >"$file"
    mount --bind "$file" "$1"
}

mount_file_systems() {
    local hierarchies directory target type options setting
    hierarchies=$(findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS)
    umount --recursive /sys
    mount -t sysfs -o ro sysfs /sys
    for directory in /run /var/lib /var/log /sys/fs/cgroup; do mount -t tmpfs tmpfs $directory; done
    while read -r target type options; do
        mkdir -p "$target"
        mount -t "$type" -o "$options" cgroup "$target"
    done <<<"$hierarchies"
    # These settings belong to the machine. The kubelet tries to change them unless it reads the following values.
    for directory in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro "$directory" "$directory"; done
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        cover "/proc/sys/${setting%=*}" "${setting#*=}"
    done
    # The file may be a link into /run.
    [ -e /etc/resolv.conf ] || install -D /dev/null "$(realpath -m /etc/resolv.conf)"
    cover /etc/resolv.conf "nameserver $bridge" 'search default.svc.cluster.local'
    mount --make-rshared /
}

create_network() {
    hostname node
    ip link set lo up
    # Without an address of its own, the bridge would change it when a pod is deleted.
    ip link add cni0 address 02:00:00:00:00:01 type bridge
    ip address add $bridge/24 dev cni0
    ip link set cni0 up
    ip route add $services dev cni0
    echo 1 | tee /proc/sys/net/{ipv4/ip_forward,bridge/bridge-nf-call-iptables} >/dev/null
    cat >cni/pods.conf <<END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/24"}], [{"subnet": "fd00:244::/64"}]]}}
END
}

forward_databases() {
    # A socket file reaches the databases from any network namespace.
    ip address add 10.245.0.1/32 dev lo
    ip address add 10.245.0.2/32 dev lo
    start socat TCP-LISTEN:3306,bind=10.245.0.1,fork,nodelay,backlog=256 "UNIX-CONNECT:$SOURCE_SOCKET"
    start socat TCP-LISTEN:3306,bind=10.245.0.2,fork,nodelay,backlog=256 "UNIX-CONNECT:$TARGET_SOCKET"
}

start_control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -addext "subjectAltName=IP:$bridge" \
        -keyout api.key -out api.pem 2>logs/openssl
    cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$bridge:6443", certificate-authority: "$dir/api.pem"}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END
    start etcd --data-dir /var/lib/etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $bridge --token-auth-file tokens \
        --tls-cert-file api.pem --tls-private-key-file api.key --service-cluster-ip-range $services \
        --service-account-key-file api.pem --service-account-signing-key-file api.key --service-account-issuer test \
        --kubelet-preferred-address-types InternalIP
    retry kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --flex-volume-plugin-dir /run/volume-plugins
    start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
    # The cache keeps a pod's previous address, as it does in an ordinary cluster.
    cat >Corefile <<END
.:53 {
    hosts /dev/null {
        10.245.0.1 source-db.default.svc.cluster.local
        10.245.0.2 target-db.default.svc.cluster.local
        fallthrough
    }
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG test
        ttl $DNS_CACHE_SECONDS
    }
    cache $DNS_CACHE_SECONDS
}
END
    start coredns
}

start_node() {
    local archive
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$CNI_DIR", conf_dir = "$dir/cni"}
END
    start containerd --config containerd.toml
    retry ctr version
    for archive in images/*; do ctr --namespace k8s.io images import "$archive"; done
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [$bridge]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
volumePluginDir: /run/volume-plugins
# The pods must fit into two cores, whatever the machine has.
systemReserved: {cpu: "$(($(nproc --all) - 2))"}
END
    start kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $bridge
    retry kubectl wait --for condition=Ready node/node
    # The size of the table of connections is a setting of the machine.
    start kube-proxy --kubeconfig "$KUBECONFIG" --conntrack-max-per-core 0 --oom-score-adj 0
}

create_volumes() {
    local number
    for number in $(seq 16); do
        mkdir -p "/var/lib/volumes/$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/lib/volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
    done | kubectl create --filename -
}

mount_file_systems
create_network
[ -z "${SOURCE_SOCKET:-}" ] || forward_databases
start_control_plane
start_node
create_volumes
retry kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
touch ready
wait
