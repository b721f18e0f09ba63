package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// startIstiod runs istiod at its fastest: without the client-side limit on its TokenReviews, and with a P-256 CA in
// place of its default RSA-2048 one.
func startIstiod(ctx context.Context, binary, dir string, api *apiserver.Server, conns int) (*target, error) {
	const namespace = "istio-system"
	parts.Must(api.Client.CoreV1().Namespaces().Create(ctx,
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}, metav1.CreateOptions{}))
	addr := func() string { return fmt.Sprint("127.0.0.1:", parts.Must(process.FreePort())) }
	t := &target{name: "istiod", addr: addr(), host: "istiod." + namespace + ".svc", roots: x509.NewCertPool()}
	t.roots.AddCert(writeCacerts(filepath.Join(dir, "etc/cacerts")))
	ready := addr()
	var err error
	t.process, err = parts.Start(ctx, dir, "env", "-C", dir, "POD_NAMESPACE="+namespace, "POD_NAME=istiod",
		"CLUSTER_ID="+parts.ClusterName, "CLOUD_PLATFORM=none", binary, "discovery",
		"--kubeconfig="+api.AdminKubeconfig, "--kubernetesApiQPS=20000", "--kubernetesApiBurst=40000",
		"--secureGRPCAddr="+t.addr, "--httpAddr="+ready, "--httpsAddr="+addr(), "--grpcAddr=", "--monitoringAddr=",
		"--ctrlz_address=127.0.0.1", "--ctrlz_port=0")
	if err != nil {
		return nil, err
	}
	t.process.Name = t.name
	err = t.process.WaitFor(ctx, "readiness", func() bool { return parts.Get(ctx, "http://"+ready+"/ready") == nil })
	if err == nil {
		err = t.open(conns)
	}
	return t, orStop(t, err)
}

// writeCacerts writes a root that signs directly, as istiod's own does.
func writeCacerts(dir string) *x509.Certificate {
	key := parts.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "istiod root"},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().AddDate(1, 0, 0),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true,
	}
	der := parts.Must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	cert := &pem.Block{Type: "CERTIFICATE", Bytes: der}
	parts.Check(os.MkdirAll(dir, 0o700))
	for name, block := range map[string]*pem.Block{
		"ca-key.pem":  {Type: "EC PRIVATE KEY", Bytes: parts.Must(x509.MarshalECPrivateKey(key))},
		"ca-cert.pem": cert, "cert-chain.pem": cert, "root-cert.pem": cert,
	} {
		parts.Check(os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600))
	}
	return parts.Must(x509.ParseCertificate(der))
}
