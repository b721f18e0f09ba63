#!/usr/bin/env bash
# control-plane.sh ADDRESS: starts the control plane and DNS on the first node, and creates the volumes.
set -euo pipefail
K=/etc/kubernetes P=/etc/kubernetes/pki address=$1

# The API server stays down for as long as /run/outage exists.
api_server() {
	while :; do
		while [[ -e /run/outage ]]; do sleep 0.5; done
		kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --allow-privileged \
			--service-cluster-ip-range 10.96.0.0/16 --authorization-mode Node,RBAC \
			--enable-admission-plugins NodeRestriction --kubelet-preferred-address-types InternalIP \
			--client-ca-file $P/ca.crt --tls-cert-file $P/apiserver.crt --tls-private-key-file $P/apiserver.key \
			--service-account-issuer https://kubernetes.default.svc.cluster.local \
			--service-account-key-file $P/sa.pub --service-account-signing-key-file $P/sa.key \
			--kubelet-client-certificate $P/apiserver-kubelet-client.crt \
			--kubelet-client-key $P/apiserver-kubelet-client.key &
		echo $! >/run/kube-apiserver.pid
		wait $! || sleep 1
	done
}

for phase in certs kubeconfig; do
	kubeadm init phase $phase all --apiserver-advertise-address "$address" \
		--kubernetes-version "$(kubeadm version -o short)"
done &>kubeadm.log
etcd --data-dir /run/etcd &>etcd.log &
api_server &>api.log &
until kubectl get --raw /readyz &>/dev/null; do sleep 1; done

kube-controller-manager --kubeconfig $K/super-admin.conf --leader-elect=false --secure-port 0 \
	--root-ca-file $P/ca.crt --service-account-private-key-file $P/sa.key &>controllers.log &
kube-scheduler --kubeconfig $K/scheduler.conf --leader-elect=false --secure-port 0 &>scheduler.log &
cat >$K/Corefile <<X
cluster.local:53 {
  bind $address
  kubernetes {
    kubeconfig $K/super-admin.conf
  }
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
