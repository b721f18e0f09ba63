package main

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

var id = parts.Must(trust.ParseID("spiffe://cluster.local/ns/shop/sa/web"))

// batchSize is how many certificates share a sync of the logs, as they do on a busy server.
const batchSize = 16

// trial is a CA and a workload with one choice of key types.
type trial struct {
	ctx context.Context
	dir string
	choice
	key      crypto.Signer // of the issuer
	log      *audit.Log
	issuance *issuelog.Log
	signer   *ca.Issuer
	profile  *ca.Profile
	own      *trust.Identity
	envoy    *parts.Process
	url      string // of envoy
}

func newTrial(ctx context.Context, dir string, c choice) *trial {
	parts.Check(os.Mkdir(dir, 0o700))
	t := &trial{
		ctx: ctx, dir: dir, choice: c, log: parts.Must(audit.Open(filepath.Join(dir, "audit.jsonl"))),
		profile: parts.Must(ca.NewProfile("workload", ca.ProfileConfig{})), key: parts.Must(ca.GenerateKey(c.issuer)),
	}
	logDir := filepath.Join(dir, "log")
	parts.Must(issuelog.Create(logDir, "bench"))
	t.issuance = parts.Must(issuelog.Open(issuelog.Config{Dir: logDir, Logger: slog.Default()}))
	t.log.Mirror(t.issuance.Write)
	made := parts.Must(ca.Create(ctx, ca.CreateConfig{
		Domain: id.Domain(), KeyType: c.root, IssuerKey: t.key, LogID: ca.MinLogID, Log: t.log,
	}))
	t.signer = parts.Must(ca.NewIssuer(ca.IssuerConfig{
		Domain: id.Domain(), Key: made.IssuerKey, Chain: []*x509.Certificate{made.Issuer}, LogID: ca.MinLogID,
		Bundle: parts.Must(trust.NewBundle(id.Domain(), 1, []*x509.Certificate{made.Root})), Log: t.log,
		SVIDKeyType: c.postQuantum(),
	}))
	key := t.newKey()
	t.own = t.verify(t.issue(parts.Must(pkcs10.Create(key, id.String()))), key)
	return t
}

func (t *trial) close() {
	parts.Check(t.log.Close())
	parts.Check(t.issuance.Close())
}

func (t *trial) newKey() crypto.Signer { return parts.Must(ca.GenerateKey(t.leaf)) }

// issue signs a batch of certificates for a CSR, and returns the last.
func (t *trial) issue(csr []byte) (der []byte) {
	var batch ca.Batch
	for range batchSize {
		r := parts.Must(pkcs10.Parse(csr))
		parts.Check(r.CheckSignature())
		parts.Check(batch.Add(t.signer, t.profile, ca.Request{ID: id, PublicKey: r.PublicKey}))
	}
	for _, token := range parts.Must(batch.Prepare()) {
		der = parts.Must(t.signer.Issue(t.ctx, token)).DER
	}
	return der
}

func (t *trial) verify(leaf []byte, key crypto.Signer) *trust.Identity {
	chain := []*x509.Certificate{
		parts.Must(x509.ParseCertificate(leaf)), parts.Must(x509.ParseCertificate(t.signer.Certificate().Raw)),
	}
	return parts.Must(trust.NewIdentity(id, chain, key, t.signer.Bundle(), time.Now()))
}

// signatureTime measures the issuer's key alone, on a message of a certificate's size.
func (t *trial) signatureTime(n int) float64 {
	leaf := t.own.Leaf()
	hash := map[x509.SignatureAlgorithm]crypto.Hash{
		x509.ECDSAWithSHA256: crypto.SHA256, x509.ECDSAWithSHA384: crypto.SHA384, x509.SHA256WithRSA: crypto.SHA256,
	}[leaf.SignatureAlgorithm]
	return each(cpuTime, n, func() { parts.Must(crypto.SignMessage(t.key, rand.Reader, leaf.RawTBSCertificate, hash)) })
}

func (t *trial) serverTime(n int) float64 {
	var csrs [][]byte
	for range (n + batchSize - 1) / batchSize {
		csrs = append(csrs, parts.Must(pkcs10.Create(t.newKey(), id.String())))
	}
	return each(cpuTime, 1, func() {
		for _, csr := range csrs {
			t.issue(csr)
		}
		parts.Check(t.issuance.Sequence())
	}) / float64(len(csrs)*batchSize)
}

func (t *trial) agentTime(n int) float64 {
	return each(cpuTime, n, func() {
		parts.Must(pkcs10.Create(t.newKey(), id.String()))
		t.verify(t.own.Leaf().Raw, t.own.Key)
	})
}

// counted counts the bytes in both directions.
type counted struct {
	net.Conn
	bytes int
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes += n
	return n, err
}

func (c *counted) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.bytes += n
	return n, err
}

// handshake returns the bytes of a handshake in which both sides verify the other.
func (t *trial) handshake() int {
	own := func() *trust.Identity { return t.own }
	bundle := trust.Only(t.own.Bundle)
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	done := make(chan error, 1)
	wire := &counted{Conn: b}
	go func() {
		server := tls.Server(a, trust.ServerTLS(own))
		err := server.Handshake()
		if err == nil {
			_, _, err = trust.Verify(server.ConnectionState().PeerCertificates, bundle, time.Now())
		}
		done <- err
	}()
	parts.Check(tls.Client(wire, trust.ClientTLS(id, bundle, own)).Handshake())
	parts.Check(<-done)
	return wire.bytes
}

func (t *trial) goTime(n int) float64 { return each(cpuTime, n, func() { t.handshake() }) }

func (t *trial) goBytes(int) float64 { return float64(t.handshake()) }
