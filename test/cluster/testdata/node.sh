#!/usr/bin/env bash
# PID 1 of the node: starts containerd, the control plane, DNS and the kubelet.
set -euo pipefail
[[ $$ == 1 ]] || { echo "run this through enter.sh" >&2; exit 1; }
K=/etc/kubernetes P=/etc/kubernetes/pki address=10.200.0.1
mkdir -p /var/log/node /etc/containerd /etc/cni/net.d
cd /var/log/node

hostname n1
ip link set lo up
ip link add eth0 type bridge
ip addr add $address/24 dev eth0
ip link set eth0 up
ip route add 10.96.0.0/16 dev eth0
printf '127.0.0.1 localhost\n%s n1\n' $address >/etc/hosts
echo nameserver 127.0.0.1 >/etc/resolv.conf
echo 0123456789abcdef0123456789abcdef >/etc/machine-id

# The kubelet requires a kernel log and three global settings. It gets plain files instead.
mkfifo /dev/kmsg
exec 9<>/dev/kmsg
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
	file=$(mktemp -p /run)
	echo "${setting#*=}" >"$file"
	mount --bind "$file" "/proc/sys/${setting%=*}"
done

# The cgroup tree may have no controllers, so resource limits are dropped.
cat >/usr/local/bin/runc-nolimits <<'X'
#!/bin/sh
p=; for a; do [ "$p" = --bundle ] && jq '.linux.resources |= {devices} | del(.process.oomScoreAdj, .process.rlimits)' "$a/config.json" > "$a/c" && mv "$a/c" "$a/config.json"; p=$a; done
exec /usr/sbin/runc "$@"
X
chmod +x /usr/local/bin/runc-nolimits
cat >/etc/containerd/config.toml <<'X'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "images.test/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  disable_hugetlb_controller = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
  BinaryName = "/usr/local/bin/runc-nolimits"
X
cat >/etc/cni/net.d/10.conflist <<'X'
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
X
containerd &>containerd.log &

for phase in certs kubeconfig; do
	kubeadm init phase $phase all --apiserver-advertise-address $address --kubernetes-version "$(kubeadm version -o short)"
done &>kubeadm.log
etcd --data-dir /run/etcd &>etcd.log &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address --allow-privileged \
	--service-cluster-ip-range 10.96.0.0/16 --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction \
	--client-ca-file $P/ca.crt --tls-cert-file $P/apiserver.crt --tls-private-key-file $P/apiserver.key \
	--service-account-issuer https://kubernetes.default.svc.cluster.local \
	--service-account-key-file $P/sa.pub --service-account-signing-key-file $P/sa.key \
	--kubelet-client-certificate $P/apiserver-kubelet-client.crt --kubelet-client-key $P/apiserver-kubelet-client.key &>api.log &
for image in /images/*.tar; do ctr -n k8s.io images import "$image"; done
until kubectl get --raw /readyz &>/dev/null; do sleep 1; done

kube-controller-manager --kubeconfig $K/super-admin.conf --leader-elect=false --secure-port 0 \
	--root-ca-file $P/ca.crt --service-account-private-key-file $P/sa.key &>controllers.log &
kube-scheduler --kubeconfig $K/scheduler.conf --leader-elect=false --secure-port 0 &>scheduler.log &
kube-proxy --kubeconfig $K/super-admin.conf --cluster-cidr 10.244.0.0/24 \
	--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 &>proxy.log &
cat >$K/Corefile <<X
cluster.local:53 {
  bind $address
  kubernetes {
    kubeconfig $K/super-admin.conf
  }
}
X
coredns -conf $K/Corefile &>dns.log &
cat >$K/kubelet.yaml <<X
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
authentication: {x509: {clientCAFile: $P/ca.crt}}
authorization: {mode: AlwaysAllow}
enforceNodeAllocatable: []
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
clusterDomain: cluster.local
clusterDNS: [$address]
X
kubelet --config $K/kubelet.yaml --kubeconfig $K/kubelet.conf --node-ip $address &>kubelet.log &

for i in {1..8}; do
	mkdir -p "/var/lib/volumes/$i"
	cat <<X
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: local-$i}
spec:
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/lib/volumes/$i}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
X
done | kubectl create -f -
until kubectl wait --for=condition=Ready node/n1 && kubectl get serviceaccount default; do sleep 1; done
echo "the node is ready"
wait
