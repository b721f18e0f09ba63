package compat

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	securityv1alpha1 "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/trust"
)

// ancestry covers the ancestors that a renewal by certificate names, in itself and in the issuance log.
func (r recorder) ancestry() {
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.run("svid fetch --socket agent.sock --write tls")
	r.stop(agent)
	r.write("first.pem", r.read("tls/svid.pem"))
	for _, step := range [][2]string{{"first.pem", "second.pem"}, {"second.pem", "third.pem"}} {
		chain, err := r.renew(step[0])
		check(r.T, err)
		r.write(step[1], chain)
	}
	r.await("log search "+serialOf(r.leaf("third.pem"))+c, workloadID)
	r.stop(server)
	r.handOver("agent.sock.consumers.writers", "tls/*", "tls/*/*")
}

func (f fixture) ancestry() {
	first := serialOf(f.leaf("first.pem"))
	third := f.leaf("third.pem")
	attestation, err := ca.AttestationOf(third)
	check(f.T, err)
	if got := attestation.Ancestry; got.Steps != 2 || !slices.Contains(got.Marks, ca.MarkOf(first)) {
		f.Errorf("the second renewal has the ancestry %v", got)
	}

	server := f.resume()
	_, err = f.renew("third.pem")
	check(f.T, err)
	f.await("revoke " + first + c)
	_, err = f.renew("third.pem")
	f.contains("the refusal of a further renewal", fmt.Sprint(err), "Unauthenticated")
	f.awaitOnCRLs(strings.TrimLeft(serialOf(third), "0"))
	f.stop(server)
}

// leaf returns the first certificate in a file.
func (s site) leaf(name string) *x509.Certificate {
	s.Helper()
	chain, err := trust.ParseCertificates([]byte(s.read(name)))
	check(s.T, err)
	return chain[0]
}

func serialOf(c *x509.Certificate) string { return fmt.Sprintf("%x", c.SerialNumber.Bytes()) }

// renew presents the chain in a file instead of a token, and returns the new one. Both have the key in tls.
func (s site) renew(name string) (chain string, _ error) {
	s.Helper()
	current, err := tls.LoadX509KeyPair(s.Path(name), s.Path("tls/svid_key.pem"))
	check(s.T, err)
	conn := s.dialIssuance(current)
	defer conn.Close()
	response, err := securityv1alpha1.NewIstioCertificateServiceClient(conn).
		CreateCertificate(s.Context(), s.istioRequest(current.PrivateKey, time.Hour))
	return strings.Join(response.GetCertChain(), ""), err
}

const heldSerial = "1badc0de"

// heldRevocation covers the mark of a revocation whose CRL is held back, because other CAs may share the root.
func (r recorder) heldRevocation() {
	r.holdCeremony()
	r.configureServer("server", sqlite, "issuer: {cacerts: issuer}")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	_, err := r.try("revoke " + heldSerial + c)
	r.contains("the revocation's outcome", fmt.Sprint(err), "held back")
	r.stop(server)
	r.handOver("issuer.sealed", "made/*.pem", "ceremony.jsonl")
}

func (f fixture) heldRevocation() {
	server := f.resume()
	f.eventually("the CRL is still held back", func() (string, error) {
		out, _ := f.try("status -o json" + c) // the finding is critical
		return out, nil
	}, "crl.held")
	f.stop(server)

	f.replace("server.yaml", "issuer: {cacerts", "siblings: [], issuer: {cacerts")
	server = f.startServer()
	f.awaitOnCRLs(heldSerial)
	f.stop(server)
}

const storedUpdate = "agent.sock.bundle.update"

// closures covers the revocations whose connections an agent has its proxies close.
func (r recorder) closures() {
	r.write("policy.yaml", closedPolicy)
	r.configureServer("server", sqlite, "policy: {files: [policy.yaml]}")
	r.configureSidecar("agent", "labels: {}")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.awaitFile("agent.sock.bundle.policies", "closed")
	r.await("revoke " + barredID + c) // it has no certificates, so no CRL names it
	r.stop(agent, server)
	r.handOver(storedUpdate, "policy-objects.json", "agent.sock.bundle.policies")
}

func (f fixture) closures() {
	// No server runs, so only the agent's file can tell it that proxies must check their peers.
	checksPeers := func() string {
		agent := f.start("agent", "agent", "/healthz")
		defer f.stop(agent)
		filter := f.eventually("the agent serves the filter", func() (string, error) {
			return f.fetchFilter(closer.CheckFilter)
		})
		return fmt.Sprint(strings.Contains(filter, "certificate is revoked"))
	}
	f.equal("whether proxies check their peers", checksPeers(), "true")
	check(f.T, os.Remove(f.Path(storedUpdate)))
	f.equal("the same without the file", checksPeers(), "false")
}

// fetchFilter returns the encoded config of one of the agent's filters.
func (s site) fetchFilter(name string) (string, error) {
	conn, err := grpc.NewClient("unix:"+s.Path("agent.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	defer conn.Close()
	response, err := extensionv3.NewExtensionConfigDiscoveryServiceClient(conn).
		FetchExtensionConfigs(s.Context(), &discoveryv3.DiscoveryRequest{ResourceNames: []string{name}})
	if err != nil {
		return "", err
	}
	return string(response.GetResources()[0].GetValue()), nil
}
