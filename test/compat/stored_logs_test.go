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

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/trust"
)

// retention covers an issuance log with pruned and compressed bundles, and a rotated audit log.
func (u upgrade) retention() {
	const (
		perBundle = issuelog.TileWidth / 2 // a certificate has two entries
		barred    = workloadID + "-barred"
	)
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.run("authority init" + c)
	server := old.startServer()
	old.issue(2*perBundle, 5*time.Second) // fills the second bundle with certificates that expire
	kept := old.issue(perBundle, time.Hour)
	old.issue(perBundle, time.Hour)
	old.run("revoke " + barred + c)
	old.stop(server)

	// The server would rotate its audit log only after hours. This is what a crash during that rotation leaves.
	segment := "audit.jsonl." + time.Now().UTC().Format("20060102T150405.000Z")
	check(u.T, os.Rename(old.path("audit.jsonl"), old.path(segment)))
	// Retention starts only now: a server that stops between pruning and compressing leaves some bundles uncompressed.
	old.configureServer("server", sqlite, "logs: {retention: 1s}")
	server = old.startServer()
	old.awaitFiles("audit.jsonl.admin", "log/pruned", "log/tile/entries/003.zst")
	old.eventually("the second bundle is pruned", func() (string, error) {
		left, err := filepath.Glob(old.path("log/tile/entries/001*"))
		return fmt.Sprint(left), err
	}, "[]")
	old.stop(server)
	u.handOver(segment+".zst", "audit.jsonl.admin", "log/pruned", "log/checkpoints/*", "log/tile/entries/*.zst",
		"log/tile/0/00?")
	archived, err := filepath.Glob(old.path("log/checkpoints/*"))
	check(u.T, err)
	old.write("checkpoint", old.read("log/checkpoint"))

	server = now.startServer()
	now.await("log search "+kept+c, workloadID)
	now.write("proof", now.run("log prove "+kept+" -o json"+c))
	now.run("log check-proof proof --key log/log.pub")
	now.await("log events --event issued --limit 1000"+c, kept)
	check(u.T, os.Remove(now.path(segment+".zst")))
	now.await("log events --event admin"+c, barred)
	now.await("log search "+now.issue(perBundle, time.Hour)+c, workloadID)
	now.stop(server)
	for _, checkpoint := range append(archived, "checkpoint") {
		now.run("log verify log --key log/log.pub --checkpoint " + checkpoint)
	}
}

// awaitFiles waits until each pattern matches a file.
func (s site) awaitFiles(patterns ...string) {
	s.Helper()
	for _, pattern := range patterns {
		s.eventually(pattern, func() (string, error) {
			names, err := filepath.Glob(s.path(pattern))
			return strings.Join(names, " "), err
		}, s.dir)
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
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.read("roots.pem")))
	conn, err := grpc.NewClient(s.listen,
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: roots})))
	check(s.T, err)
	defer conn.Close()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(s.T, err)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	check(s.T, err)
	request := &securityv1alpha1.IstioCertificateRequest{
		Csr:              string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})),
		ValidityDuration: int64(lifetime.Seconds()),
	}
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
	return fmt.Sprintf("%x", chain[0].SerialNumber.Bytes())
}
