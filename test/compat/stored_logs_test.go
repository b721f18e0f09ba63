package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	securityv1alpha1 "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/trust"
)

// retention covers an issuance log with pruned and compressed bundles, and a rotated audit log.
func (r recorder) retention() {
	r.configureServer("server", sqlite, "")
	r.run("authority init" + c)
	server := r.startServer()
	r.issue(2*perBundle, 5*time.Second) // fills the second bundle with certificates that expire
	r.write("kept.serial", r.issue(perBundle, time.Hour))
	r.issue(perBundle, time.Hour)
	r.run("revoke " + barredWorkload + c)
	r.stop(server)

	// The server would rotate its audit log only after hours. This is what a crash during that rotation leaves.
	segment := "audit.jsonl." + time.Now().UTC().Format("20060102T150405.000Z")
	check(r.T, os.Rename(r.Path("audit.jsonl"), r.Path(segment)))
	// Retention starts only now: a server that stops between pruning and compressing leaves some bundles uncompressed.
	r.configureServer("server", sqlite, "logs: {retention: 1s}")
	server = r.startServer()
	r.awaitFiles("audit.jsonl.admin", "log/pruned", "log/tile/entries/003.zst")
	r.eventually("the second bundle is pruned", func() (string, error) {
		left, err := filepath.Glob(r.Path("log/tile/entries/001*"))
		return fmt.Sprint(left), err
	}, "[]")
	r.stop(server)
	r.handOver(segment+".zst", "audit.jsonl.admin", "log/pruned", "log/checkpoints/*", "log/tile/entries/*.zst",
		"log/tile/0/00?")
}

func (f fixture) retention() {
	kept := f.read("kept.serial")
	archived := f.glob("log/checkpoints/*")
	segment := f.glob("audit.jsonl.*.zst")[0]
	f.write("checkpoint", f.read("log/checkpoint"))

	server := f.resume(searchLog) // whose answer lacks what retention has removed meanwhile
	f.await("log search "+kept+c, workloadID)
	f.write("proof", f.run("log prove "+kept+" -o json"+c))
	f.run("log check-proof proof --key log/log.pub")
	f.await("log events --event issued --limit 1000"+c, kept)
	check(f.T, os.Remove(segment))
	f.await("log events --event admin"+c, barredWorkload)
	f.await("log search "+f.issue(perBundle, time.Hour)+c, workloadID)
	f.stop(server)
	for _, checkpoint := range append(archived, "checkpoint") {
		f.run("log verify log --key log/log.pub --checkpoint " + checkpoint)
	}
}

// awaitFiles waits until each pattern matches a file.
func (s site) awaitFiles(patterns ...string) {
	s.Helper()
	for _, pattern := range patterns {
		s.eventually(pattern, func() (string, error) {
			names, err := filepath.Glob(s.Path(pattern))
			return strings.Join(names, " "), err
		}, s.Dir)
	}
}

// issue requests certificates for workloadID over Istio's API, and returns the serial of the last.
func (s site) issue(count int, lifetime time.Duration) string {
	s.Helper()
	return s.issueTo([]string{s.read("token")}, count, lifetime)
}

// issueTo is issue for several tokens, which take turns.
func (s site) issueTo(tokens []string, count int, lifetime time.Duration) string {
	s.Helper()
	conn := s.dialIssuance()
	defer conn.Close()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(s.T, err)
	request := s.istioRequest(key, lifetime)
	var last *securityv1alpha1.IstioCertificateResponse
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		group.Go(func() error {
			ctx := metadata.AppendToOutgoingContext(s.Context(), "authorization", "Bearer "+tokens[i%len(tokens)])
			response, err := securityv1alpha1.NewIstioCertificateServiceClient(conn).CreateCertificate(ctx, request)
			if i == count-1 {
				last = response
			}
			return err
		})
	}
	check(s.T, group.Wait())
	chain, err := trust.ParseCertificates([]byte(last.GetCertChain()[0]))
	check(s.T, err)
	return serialOf(chain[0])
}

// dialIssuance connects to the site's server, with a client certificate if there is one.
func (s site) dialIssuance(own ...tls.Certificate) *grpc.ClientConn {
	s.Helper()
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: own}
	config.RootCAs.AppendCertsFromPEM([]byte(s.read("roots.pem")))
	conn, err := grpc.NewClient(s.listen, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(s.T, err)
	return conn
}

func (s site) istioRequest(key any, lifetime time.Duration) *securityv1alpha1.IstioCertificateRequest {
	s.Helper()
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	check(s.T, err)
	return &securityv1alpha1.IstioCertificateRequest{
		Csr:              string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})),
		ValidityDuration: int64(lifetime.Seconds()),
	}
}
