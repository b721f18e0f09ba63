package cluster

import (
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

const (
	secretsGuide = "docs/identities/secrets.md"
	secretsData  = "test/cluster/testdata/secrets/"

	// allSecrets prints a line with the name, ca.crt and tls.crt of each Secret that Chancery has issued.
	allSecrets = `kubectl get secrets -A -o json | jq -r '.items[] |
		select(.metadata.annotations."cert-manager.io/issuer-group" == "chancery.dev") |
		"\(.metadata.namespace)/\(.metadata.name) \(.data."ca.crt") \(.data."tls.crt")"'`
	// allCABundles prints a line with the name and the caBundle of each webhook.
	allCABundles = `kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations -o json |
		jq -r '.items[].webhooks[] | "\(.name) \(.clientConfig.caBundle)"'`
	// secretsInUse is the number of Certificates that the guide and the test create.
	secretsInUse = 8
)

// secretsTest is a cluster with cert-manager, and the traffic that depends on its Secrets.
type secretsTest struct {
	*callers
	values   string        // for the install
	patience time.Duration // for one rotation
}

// TestSecrets follows the guide to certificates in Secrets with cert-manager's real controllers, and then replaces the
// root in every way, under traffic. With the default waits, that takes hours. KUBELET_SYNC=2s gives the kubelet and the
// servers that period instead of a minute, and also shortens SVIDs and the other waits.
func TestSecrets(t *testing.T) {
	if !process.Full() {
		t.Skip("takes many minutes; set CHANCERY_FULL=1")
	}
	process.Tool(t, "cert-manager")
	process.Tool(t, "cert-manager.yaml")
	images := buildImages(t)
	addApplicationsImage(t, images)
	runImageScript(t, secretsData+"image.sh", images)
	n := startCluster(t, images, 1)
	s := &secretsTest{callers: &callers{checked: map[string]int{}}, patience: 2 * time.Hour}
	if period := os.Getenv("KUBELET_SYNC"); period != "" {
		sync, err := time.ParseDuration(period)
		n.check(err)
		s.patience = timeout + 4*sync
		s.values = " --set server.config.publishing.kubeletSync=" + period + ",server.config.publishing.reread=1s" +
			",server.config.profile.defaultTTL=30s,server.config.profile.maxTTL=30s" +
			",server.config.connections.drainDelay=1s"
	}
	s.install(n)
	defer s.stop()

	// The parts go on after a failure. A rotation for a theft takes the place of one that is stuck.
	for _, part := range []struct {
		name string
		test func(*node)
	}{
		{"move from the CA issuer", s.move}, {"webhook", s.webhook}, {"PostgreSQL", postgresRecipe},
		{"gateway", s.gateway}, {"rotation", s.rotation}, {"rollback", s.rollback}, {"migration", s.migration},
	} {
		n.run(part.name, func(n *node) {
			defer describeSecrets(n)
			defer s.checkNoneLost(n)
			part.test(n)
		})
	}
	n.run("revocation", func(n *node) { defer describeSecrets(n); revokeSecret(n) })
	n.run("theft", func(n *node) { defer describeSecrets(n); s.theft(n) })
	n.run("turning it off", keepIssuer)
}

// install turns the issuer on in an installed release, and only then starts cert-manager.
func (s *secretsTest) install(n *node) {
	n.step("install")
	n.sh("mkdir -m 777 /results\n" + n.documented(guide, "Install the chart") + s.values)
	follow(n, "Turn the issuer on", "helm upgrade")
	follow(n, "Turn the issuer on", "kubectl wait")
	n.step("grant a name")
	follow(n, "A gateway that verifies its backends", "helm upgrade")
	n.step("install cert-manager")
	n.sh("/images/cert-manager -kubeconfig $KUBECONFIG >/run/cert-manager.out 2>/var/log/node/cert-manager.log &")
	n.sh("kubectl proxy --port " + proxyPort + " &>/var/log/node/kubectl-proxy.log &")
	n.await("cat /run/cert-manager.out", "ready")
	n.sh("for name in hooks data edge; do kubectl create namespace $name; done")
}

// follow runs the guide's block with a command, stops at its first failure, and logs what it prints.
func follow(n *node, heading, command string) string {
	n.Helper()
	out := n.sh(n.documentedWith(secretsGuide, heading, command))
	n.Logf("%s, %s:\n%s", heading, command, out)
	return out
}

// describeSecrets logs what explains a failure.
func describeSecrets(n *node) {
	if n.Failed() {
		out, _ := n.try(`set +e; kubectl chancery status; kubectl chancery rotate status
			kubectl get certificates,certificaterequests -A -o wide | cut -c-400
			tail -n 15 /var/log/node/cert-manager.log | cut -c-400`)
		n.Log(out)
	}
}

// rootsIn returns the certificates of a field in base64.
func rootsIn(n *node, field string) []*x509.Certificate {
	n.Helper()
	text, err := base64.StdEncoding.DecodeString(field)
	n.check(err)
	roots, err := trust.ParseCertificates(text)
	n.check(err)
	return roots
}

func currentRoots(n *node) []*x509.Certificate { return rootsIn(n, n.sh(showRoots+" | base64 -w0")) }

// secretsHaveOnly returns an error unless each Secret has exactly this root, and a leaf under it that lasts 90 days.
func secretsHaveOnly(n *node, root *x509.Certificate) error {
	lines := strings.Split(n.sh(allSecrets), "\n")
	var errs []error
	if len(lines) != secretsInUse {
		errs = append(errs, fmt.Errorf("there are %d Secrets, want %d", len(lines), secretsInUse))
	}
	for _, line := range lines {
		fields := strings.Fields(line)
		roots, chain := rootsIn(n, fields[1]), rootsIn(n, fields[2])
		leaf := chain[0]
		if len(roots) != 1 || !roots[0].Equal(root) || chain[len(chain)-1].CheckSignatureFrom(root) != nil {
			errs = append(errs, fmt.Errorf("%s has %d roots, or its chain has another root", fields[0], len(roots)))
		} else if leaf.URIs[0].Host != root.URIs[0].Host || time.Until(leaf.NotAfter) < 89*24*time.Hour {
			errs = append(errs, fmt.Errorf("%s has %s until %s", fields[0], leaf.URIs[0], leaf.NotAfter))
		}
	}
	return errors.Join(errs...)
}

// finish waits until a rotation has ended, logs its progress, and returns the root that is left. command is "rotate"
// or "trust migrate".
func (s *secretsTest) finish(n *node, command string) *x509.Certificate {
	n.Helper()
	n.sh("rm -f /run/rotated; { admin " + command + " status -w || true; touch /run/rotated; } &>/run/rotation.log &")
	defer func() { n.Log(n.sh("cut -c-300 /run/rotation.log | tail -n 70")) }()
	process.Eventually(n, s.patience, "the rotation has ended", func() error {
		_, err := n.try("test -e /run/rotated")
		return err
	})
	roots := currentRoots(n)
	if len(roots) != 1 {
		n.Fatalf("the CA has %d roots", len(roots))
	}
	process.Eventually(n, timeout, "the Secrets have only that root", func() error {
		return secretsHaveOnly(n, roots[0])
	})
	s.awaitPods(n)
	return roots[0]
}

// awaitPods waits until the kubelet has delivered every Secret, so that the traffic also tests the final state.
func (s *secretsTest) awaitPods(n *node) {
	n.Helper()
	n.await(`echo "versions=$(sha256sum /var/lib/kubelet/pods/*/volumes/kubernetes.io~secret/*/ca.crt |
		cut -d' ' -f1 | sort -u | wc -l)."`, "versions=1.")
}

func (s *secretsTest) rotation(n *node) {
	old := currentRoots(n)[0]
	n.check(secretsHaveOnly(n, old))
	awaitHealthy(n)
	follow(n, "Root rotations", "rotate plan")
	n.sh("admin rotate start --root")
	if s.finish(n, "rotate").Equal(old) {
		n.Error("the old root is left")
	}
	awaitHealthy(n) // a retired root in a caBundle is only advice
	n.Log(n.sh("kubectl chancery status"))
}

// rollback goes back when a Secret already has a leaf under the new root.
func (s *secretsTest) rollback(n *node) {
	old := currentRoots(n)[0]
	n.sh("admin rotate start --root")
	process.Eventually(n, s.patience, "a Secret has a leaf under the new root", func() error {
		for line := range strings.Lines(n.sh(allSecrets)) {
			if chain := rootsIn(n, strings.Fields(line)[2]); chain[len(chain)-1].CheckSignatureFrom(old) != nil {
				return nil
			}
		}
		return errors.New("none has")
	})
	n.Log(n.sh("admin rotate status; admin rotate rollback"))
	if !s.finish(n, "rotate").Equal(old) {
		n.Error("the new root is left")
	}
}

func (s *secretsTest) migration(n *node) {
	n.Log(n.sh("admin trust migrate start --to " + newDomain))
	if domain := s.finish(n, "trust migrate").URIs[0].Host; domain != newDomain {
		n.Errorf("the root is for %s", domain)
	}
}

// revokeSecret revokes a certificate that carries no traffic.
func revokeSecret(n *node) {
	const serial = `kubectl -n data get secret app-tls -o jsonpath='{.data.tls\.crt}' | base64 -d | sha256sum`
	n.sh(`printf '#!/bin/sh\nexec chroot /images/apps /bin/openssl "$@"\n' | install /dev/stdin /usr/local/bin/openssl`)
	before := n.sh(serial)
	follow(n, "Revocation", "chancery revoke")
	process.Eventually(n, timeout, "the Secret has another certificate", func() error {
		if n.sh(serial) == before {
			return errors.New("it has the revoked one")
		}
		return nil
	})
	follow(n, "Check a Certificate", "chancery why")
}

func (s *secretsTest) theft(n *node) {
	stolen := currentRoots(n)
	bundlesWithStolen := func() (names []string) {
		for line := range strings.Lines(n.sh(allCABundles)) {
			name, bundle, _ := strings.Cut(strings.TrimSpace(line), " ")
			if slices.ContainsFunc(rootsIn(n, bundle), func(root *x509.Certificate) bool {
				return slices.ContainsFunc(stolen, root.Equal)
			}) {
				names = append(names, name)
			}
		}
		return names
	}
	n.sh("admin rotate start --root --reason compromised")
	if root := s.finish(n, "rotate"); slices.ContainsFunc(stolen, root.Equal) {
		n.Fatal("the stolen root is left")
	}
	if names := bundlesWithStolen(); len(names) != 2 {
		n.Errorf("cainjector should have kept the stolen root in two caBundles, but it is in %q", names)
	}
	n.await("kubectl chancery status", "ca-bundle.stolen")
	n.Log(n.sh("kubectl chancery status || true"))
	follow(n, "After a theft", "prune-bundles")
	n.await("kubectl chancery status", healthy)
	if names := bundlesWithStolen(); len(names) > 0 {
		n.Errorf("the stolen root is still in %q", names)
	}
	// This rotation does not wait for the kubelet, so requests may be lost until then, but none afterwards.
	for _, name := range s.names {
		s.watch(n, name)
	}
	s.checkNoneLost(n)
}

func keepIssuer(n *node) {
	users := fmt.Sprintf("used by %d Certificates: data/app", secretsInUse)
	out, err := n.try(n.documented(secretsGuide, "Turn the issuer off"))
	if n.Log(out); err == nil || !strings.Contains(out, users) {
		n.Errorf("the upgrade is not refused with %q", users)
	}
	n.fails(n.documented(guide, "Uninstall"), users)
	n.sh("kubectl get clusterissuers.chancery.dev/chancery")
}
