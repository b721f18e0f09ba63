#!/usr/bin/env bash
# node.sh NUMBER: PID 1 of a node. Starts containerd, kube-proxy and the kubelet, and on node 1 the control plane.
# Node I has the address 10.200.0.I and the pods $PODS.I.0/24.
set -euo pipefail
[[ $$ == 1 ]] || { echo "run this through enter.sh" >&2; exit 1; }
number=$1 name=n$1 address=10.200.0.$1 control=10.200.0.1
K=/etc/kubernetes own=/var/lib/node here=/src/test/cluster/testdata
mkdir -p /var/log/node /etc/containerd /etc/cni/net.d /run/sys $own
cd /var/log/node

hostname "$name"
printf '127.0.0.1 localhost\n%s %s\n' "$address" "$name" >/etc/hosts
echo nameserver 127.0.0.1 >/etc/resolv.conf
printf '%032x\n' "$number" >/etc/machine-id
ip link set lo up
# The first node's interface is the switch. The test plugs the other nodes into it.
((number > 1)) || ip link add eth0 type bridge
echo "the node has started"
until ip link show eth0 &>/dev/null; do sleep 0.2; done
# A fixed hardware address keeps the neighbors' ARP entries valid across reboots.
ip link set eth0 address "02:00:00:00:00:0$number" up
ip addr add "$address/24" dev eth0
ip route add 10.96.0.0/16 dev eth0
for i in {1..9}; do ((i == number)) || ip route add "$PODS.$i.0/24" via "10.200.0.$i"; done
echo 1 >/proc/sys/net/ipv4/ip_forward

# The kubelet requires a kernel log and three global settings, and detects a reboot by the boot ID. It gets plain files.
mkfifo /dev/kmsg
exec 9<>/dev/kmsg
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1 \
	"kernel/random/boot_id=$(</proc/sys/kernel/random/uuid)"; do
	path=${setting%=*}
	echo "${setting#*=}" >"/run/sys/${path##*/}"
	mount --bind "/run/sys/${path##*/}" "/proc/sys/$path"
done

install $here/runc.sh /usr/local/bin/runc-node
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
  BinaryName = "/usr/local/bin/runc-node"
X
cat >/etc/cni/net.d/10.conflist <<X
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
  "ipam": {"type": "host-local", "subnet": "$PODS.$number.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
X
containerd &>>containerd.log &

if ((number == 1)); then bash $here/control-plane.sh $control & fi
if [[ ! -e $own/kubelet.conf ]]; then # the first boot
	until [[ -S /run/containerd/containerd.sock ]]; do sleep 0.2; done
	for image in /images/*.tar; do ctr -n k8s.io images import "$image"; done
	((number > 1)) || wait $!
	until [[ -e $K/ready ]]; do sleep 0.5; done
	kubeadm init phase kubeconfig kubelet --kubeconfig-dir $own --node-name "$name" \
		--apiserver-advertise-address $control --kubernetes-version "$(kubeadm version -o short)" &>>kubeadm.log
fi

kube-proxy --kubeconfig $K/super-admin.conf --cluster-cidr "$PODS.0.0/16" \
	--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 &>>proxy.log &
cat >$own/kubelet.yaml <<X
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
authentication: {x509: {clientCAFile: $K/pki/ca.crt}}
authorization: {mode: AlwaysAllow}
enforceNodeAllocatable: []
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
syncFrequency: ${KUBELET_SYNC:-1m}
clusterDomain: cluster.local
clusterDNS: [$control]
X
# The kubelet exits if containerd does not answer yet. It is started again, as systemd would do.
until kubelet --config $own/kubelet.yaml --kubeconfig $own/kubelet.conf --node-ip "$address"; do sleep 1; done &>>kubelet.log &

until kubectl wait --for="jsonpath={.status.nodeInfo.bootID}=$(</run/sys/boot_id)" "node/$name" &&
	kubectl wait --for=condition=Ready "node/$name" && kubectl get serviceaccount default; do sleep 1; done
echo "the node is ready"
wait
