package cluster

import "strings"

// addAdmins installs the plugin, and gives alice the admin role and bob the viewer role. They have no other permission.
func addAdmins(n *node) {
	n.sh(`ln -s /images/chancery-*/chancery /usr/local/bin/kubectl-chancery
		cat >/root/kubeadm.yaml <<-END
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: InitConfiguration
		localAPIEndpoint: {advertiseAddress: 10.200.0.1}
		---
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: ClusterConfiguration
		kubernetesVersion: $(kubeadm version -o short)
		END
		kubeadm kubeconfig user --config /root/kubeadm.yaml --client-name alice >/root/alice.conf
		kubeadm kubeconfig user --config /root/kubeadm.yaml --client-name bob --org oncall >/root/bob.conf
		` + n.documented("docs/admin.md", "Grant a role"))
}

// testRoles follows a rotation by alice.
func testRoles(n *node) {
	const viewer = "kubectl chancery --kubeconfig /root/bob.conf "
	n.fails("kubectl --kubeconfig /root/alice.conf -n chancery exec chancery-0 -- /chancery version", "pods/exec")
	n.sh(viewer + "rotate status --admin kubernetes:///chancery-1")
	n.fails(viewer+"rotate start --root", "ClusterRole chancery-admin")
	if out := n.sh(`grep -h '"actor":"kubernetes:alice"' /var/lib/volumes/*/audit.jsonl`); !strings.Contains(out, "rotat") {
		n.Errorf("the audit logs do not name alice for the rotation:\n%s", out)
	}
	n.sh(`grep -q 'kubernetes:bob.*StartRotation' /var/lib/volumes/*/audit.jsonl`)
}
