#!/usr/bin/env bash
# control-plane.sh ADDRESS: starts the control plane and DNS on the first node, and creates the volumes.
set -euo pipefail
K=/etc/kubernetes P=/etc/kubernetes/pki address=$1

# supervise PROGRAM ARG...: restarts a program when it exits, but not for as long as /run/outage exists.
supervise() {
	while :; do
		while [[ -e /run/outage ]]; do sleep 0.5; done
		[[ $1 == etcd || $1 == kube-apiserver ]] || until kubectl get --raw /readyz &>/dev/null; do sleep 1; done
		"$@" &
		echo $! >"/run/$1.pid"
		wait $! || sleep 1
	done
}

init=(--apiserver-advertise-address "$address" --kubernetes-version "$(kubeadm version -o short)")
{
	# The first of two linked clusters reaches the second's API server under this address.
	kubeadm init phase certs all "${init[@]}" --apiserver-cert-extra-sans 10.201.0.2
	kubeadm init phase kubeconfig all "${init[@]}"
} &>kubeadm.log
supervise etcd --data-dir /run/etcd &>etcd.log &
supervise kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --allow-privileged \
	--service-cluster-ip-range 10.96.0.0/16 --authorization-mode Node,RBAC \
	--enable-admission-plugins NodeRestriction --kubelet-preferred-address-types InternalIP \
	--client-ca-file $P/ca.crt --tls-cert-file $P/apiserver.crt --tls-private-key-file $P/apiserver.key \
	--service-account-issuer https://kubernetes.default.svc.cluster.local \
	--service-account-key-file $P/sa.pub --service-account-signing-key-file $P/sa.key \
	--kubelet-client-certificate $P/apiserver-kubelet-client.crt \
	--kubelet-client-key $P/apiserver-kubelet-client.key &>api.log &
until kubectl get --raw /readyz &>/dev/null; do sleep 1; done

supervise kube-controller-manager --kubeconfig $K/super-admin.conf --leader-elect=false --secure-port 0 \
	--root-ca-file $P/ca.crt --service-account-private-key-file $P/sa.key &>controllers.log &
supervise kube-scheduler --kubeconfig $K/scheduler.conf --leader-elect=false --secure-port 0 &>scheduler.log &
cat >$K/Corefile <<X
cluster.local:53 {
  bind $address
  kubernetes {
    kubeconfig $K/super-admin.conf
  }
}
example.org:53 {
  bind $address
  hosts
}
X
coredns -conf $K/Corefile &>dns.log &

for i in {1..16}; do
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
touch $K/ready
