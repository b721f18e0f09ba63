package e2e

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// TestIstiodCutOver follows docs/move-in/istio.md with a real istiod, pilot-agents and Envoys, under constant
// traffic.
func TestIstiodCutOver(t *testing.T) {
	t.Parallel()
	t.Run("self-signed", func(t *testing.T) {
		t.Parallel()
		m := newIstioMesh(t)
		server, client := m.cutOver("istio-ca-secret")
		if process.Full() {
			m.rotateRoot(server)
			m.putSecret(istioSystem, "cacerts", m.files(m.secretFiles("chancery", "cacerts")))
		}
		m.goBack(server, client)
	})
	t.Run("cacerts", func(t *testing.T) {
		t.Parallel()
		m := newIstioMesh(t)
		cacerts, _ := m.newCacerts("first")
		m.putSecret(istioSystem, "cacerts", cacerts)
		server, client := m.cutOver("cacerts", sidecarCRLs()...)
		m.revoke(server) // first, so that sidecars hold CRLs during the rotation
		m.rotateRoot(server)
		m.remove(client, server)
	})
}

// sidecarCRLs returns the chart values with which sidecars enforce revocation under the CA of newCacerts.
func sidecarCRLs() []string {
	return []string{
		"istio.sidecarCRLs=true", "server.config.siblings[0].name=root",
		"server.config.siblings[0].files[0]=/etc/chancery/cacerts/root-crl.pem",
	}
}

func (m *istioMesh) files(source volumeSource) map[string][]byte {
	m.t.Helper()
	files, err := source(m.t.Context())
	m.check(err)
	return files
}

func (m *istioMesh) putSecret(namespace, name string, files map[string][]byte) {
	m.t.Helper()
	api := m.Client.CoreV1().Secrets(namespace)
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: files}
	_, err := api.Create(m.t.Context(), s, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		_, err = api.Update(m.t.Context(), s, metav1.UpdateOptions{})
	}
	m.check(err)
}

// newCacerts returns the files of a new root with an intermediate and the root's CRL, and that intermediate.
func (m *istioMesh) newCacerts(name string) (map[string][]byte, *testCA) {
	m.t.Helper()
	root, err := newTestCA(name + " root")
	m.check(err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	m.check(err)
	issuer, err := newTestAuthority(name+" intermediate", key, root)
	m.check(err)
	der, err := x509.MarshalECPrivateKey(key)
	m.check(err)
	files := map[string][]byte{
		"ca-key.pem":     pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}),
		"ca-cert.pem":    trust.EncodeCertificates(issuer.cert),
		"cert-chain.pem": trust.EncodeCertificates(issuer.cert, root.cert),
		"root-cert.pem":  trust.EncodeCertificates(root.cert),
	}
	list, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Minute), NextUpdate: time.Now().Add(time.Hour),
	}, root.cert, root.key)
	m.check(err)
	files["root-crl.pem"] = pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: list})
	return files, issuer
}

// waitStatus waits until `chancery status` has a publishing finding with the text, or none if that is empty.
func (m *istioMesh) waitStatus(text string) {
	m.t.Helper()
	Eventually(m.t, waitTimeout, fmt.Sprintf("status reports %q", text), func() error {
		out, _, _ := Run(m.t, "", "status", "-c", m.chancery.Config, "-o", "json") // warnings set the exit code
		if out == "" || strings.Contains(out, "publishing.failing") != (text != "") || !strings.Contains(out, text) {
			time.Sleep(500 * time.Millisecond) // each check starts a process
			return errors.New(out)
		}
		return nil
	})
}

// cutOver starts a mesh on istiod's CA, which is in the given Secret, and moves it to Chancery.
func (m *istioMesh) cutOver(secret string, set ...string) (server, client *meshPod) {
	t := m.t
	m.rollIstiod()
	Eventually(t, waitTimeout, "istiod publishes its root", func() error {
		_, err := m.configMapFiles(meshApps, "istio-ca-crl")(t.Context())
		return err
	})
	oldServer := m.sidecar("api", nil)
	oldClient := m.client(oldServer)
	m.waitIstiod(oldServer, false)

	t.Log("install Chancery with istiod's CA")
	m.putSecret("chancery", "cacerts", m.files(m.secretFiles(istioSystem, secret)))
	if len(set) == 0 {
		set = []string{"server.config.siblings=[]"}
	}
	m.installChancery(append(set, "istio.enabled=true", "server.cacertsSecret=cacerts")...)
	Eventually(t, waitTimeout, "istiod-tls exists", func() error {
		_, err := m.secretFiles(istioSystem, "istiod-tls")(t.Context())
		return err
	})
	m.waitStatus("istiod's own CA still runs")

	t.Log("move the workloads")
	final := readFile(t, filepath.Join(repoRoot(t), "deploy/istio/istiod.yaml"))
	m.check(yaml.UnmarshalStrict([]byte(final), &m.values))
	m.values.Env["ENABLE_CA_SERVER"] = "true"
	m.rollIstiod()
	m.waitIstiod(oldServer, true)
	mixed := m.client(oldServer)
	server = m.sidecar("api", nil)
	client = m.client(server)
	if m.chancery.workloadIntents(t) < 3 {
		t.Fatal("the new pods did not get their certificates from Chancery")
	}
	m.remove(mixed, oldClient, oldServer)
	for _, name := range []string{"istio-ca-root-cert", "istio-ca-crl"} {
		c, err := m.Client.CoreV1().ConfigMaps(meshApps).Get(t.Context(), name, metav1.GetOptions{})
		if m.check(err); len(c.ManagedFields) != 1 || c.ManagedFields[0].Manager != "pilot-discovery" {
			t.Errorf("%s was written by others while istiod ran its CA: %v", name, c.ManagedFields)
		}
	}

	t.Log("turn istiod's CA off")
	m.check(yaml.UnmarshalStrict([]byte(final), &m.values))
	m.rollIstiod()
	m.waitIstiod(server, true)
	m.waitStatus("")
	m.flows(client)
	return server, client
}

// waitRotation waits until the rotation waits for nothing but a gate, or is done if that is empty.
func (m *istioMesh) waitRotation(gate string) {
	m.t.Helper()
	Eventually(m.t, 2*waitTimeout, fmt.Sprintf("the rotation reaches %q", gate), func() error {
		out := MustRun(m.t, "rotate", "status", "-c", m.chancery.Config, "-o", "json")
		var s rotationStatus
		m.check(json.Unmarshal([]byte(out), &s))
		if s.Rotation == nil && gate == "" && len(s.Past) == 1 && s.Past[0].Outcome == "done" {
			return nil
		}
		if s.Rotation != nil {
			waiting := slices.DeleteFunc(s.Rotation.Gates, func(g gateJSON) bool { return g.Passed })
			if len(waiting) == 1 && waiting[0].Name == gate {
				return nil
			}
		}
		time.Sleep(time.Second) // each check starts a process
		return errors.New(out)
	})
}

// rotateRoot replaces root and issuer by editing the Secret in three steps.
func (m *istioMesh) rotateRoot(server *meshPod) {
	t := m.t
	stop := m.watchIstiod(server)
	defer stop()
	old := m.files(m.secretFiles("chancery", "cacerts"))
	next, _ := m.newCacerts("second")
	both := func(files map[string][]byte) map[string][]byte {
		files = maps.Clone(files)
		for _, name := range []string{"root-cert.pem", "root-crl.pem"} {
			files[name] = slices.Concat(old[name], next[name])
		}
		return files
	}
	t.Log("add the new root")
	m.putSecret("chancery", "cacerts", both(old))
	m.waitRotation("successor")
	t.Log("sign under the new root")
	m.putSecret("chancery", "cacerts", both(next))
	m.waitRotation("files")
	t.Log("remove the old root")
	m.putSecret("chancery", "cacerts", next)
	m.waitRotation("")
	stop()

	for _, ns := range []string{istioSystem, meshApps} {
		roots := m.files(m.configMapFiles(ns, "istio-ca-root-cert"))["root-cert.pem"]
		if !bytes.Equal(roots, next["root-cert.pem"]) {
			t.Errorf("namespace %s does not have just the new root:\n%s", ns, roots)
		}
	}
	if issuer := m.waitIstiod(server, true).Issuer.CommonName; issuer != "second intermediate" {
		t.Errorf("istiod's certificate is from %q", issuer)
	}
	m.remove(m.client(server)) // a new pod knows only the new root
	m.waitStatus("")
}

// revoke checks that a sidecar enforces the published CRLs.
func (m *istioMesh) revoke(server *meshPod) {
	t := m.t
	p := m.sidecar("revoked", server)
	_, err := Request(p.Envoy.Listen, true)
	m.check(err)
	MustRun(t, "revoke", p.pod.SPIFFEID(trustDomain), "-c", m.chancery.Config)
	m.refuses(server, p.Envoy)
	m.remove(p)
}

// refuses waits until a sidecar refuses a client because its certificate is revoked.
func (m *istioMesh) refuses(server *meshPod, client *Envoy) {
	t := m.t
	resp, err := http.Post(server.Envoy.Admin+"/logging?connection=debug", "", nil) // logs why handshakes fail
	m.check(err)
	resp.Body.Close()
	Eventually(t, waitTimeout, "the server's Envoy rejects the revoked certificate", func() error {
		if _, err := Request(client.Listen, true); err == nil {
			time.Sleep(200 * time.Millisecond) // each handshake adds debug lines to the log
			return errors.New("it is accepted")
		}
		return nil
	})
	Eventually(t, waitTimeout, "the server's Envoy logs revocation as the reason", func() error {
		if !strings.Contains(server.Log(), "certificate revoked") {
			_, err := Request(client.Listen, true)
			time.Sleep(200 * time.Millisecond)
			return errors.Join(err, errors.New(server.LogTail(10)))
		}
		return nil
	})
}

// goBack returns the mesh to istiod's CA.
func (m *istioMesh) goBack(server, client *meshPod) {
	t := m.t
	t.Log("turn istiod's CA on and move the workloads back")
	m.values = istiodValues{}
	m.rollIstiod()
	m.waitStatus("istiod's own CA still runs")
	mixed := m.client(server)
	oldServer := m.sidecar("api", nil)
	oldClient := m.client(oldServer)
	m.remove(mixed, client, server)

	t.Log("remove Chancery")
	m.chancery.Kill()
	m.check(m.Client.CoreV1().Secrets(istioSystem).Delete(t.Context(), "istiod-tls", metav1.DeleteOptions{}))
	m.rollIstiod()
	m.waitIstiod(oldServer, false)
	m.remove(m.client(oldServer), oldClient, oldServer)
}
