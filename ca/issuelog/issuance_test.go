package issuelog_test

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// mint issues real certificates, with both logs in one directory.
type mint struct {
	t       *testing.T
	domain  trust.Domain
	made    *ca.Created
	bundle  *trust.Bundle
	profile *ca.Profile
	pub     any
}

func newMint(t *testing.T) *mint {
	t.Helper()
	m := &mint{t: t}
	var err error
	m.domain, err = trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	log, err := audit.Open(filepath.Join(t.TempDir(), "audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	m.made, err = ca.Create(t.Context(), ca.CreateConfig{Domain: m.domain, LogID: ca.MinLogID, Log: log})
	if err != nil {
		t.Fatal(err)
	}
	m.bundle, err = trust.NewBundle(m.domain, 1, []*x509.Certificate{m.made.Root})
	if err != nil {
		t.Fatal(err)
	}
	m.profile, err = ca.NewProfile("workload", ca.ProfileConfig{})
	if err != nil {
		t.Fatal(err)
	}
	key, err := ca.GenerateKey(ca.P256)
	if err != nil {
		t.Fatal(err)
	}
	m.pub = key.Public()
	return m
}

// run requests six certificates and calls handedOut for each one issued. It continues after errors, as a server does.
func (m *mint) run(dir string, handedOut func(*x509.Certificate)) (failures int, err error) {
	log, err := audit.Open(filepath.Join(dir, "audit.jsonl"))
	if err != nil {
		return 0, err
	}
	defer log.Close()
	l, err := issuelog.Open(faultConfig(dir))
	if err != nil {
		return 0, err
	}
	defer l.Kill()
	log.Mirror(l.Write)
	issuer, err := ca.NewIssuer(ca.IssuerConfig{
		Domain: m.domain, Key: m.made.IssuerKey, Chain: []*x509.Certificate{m.made.Issuer}, Bundle: m.bundle, LogID: ca.MinLogID, Log: log,
	})
	if err != nil {
		m.t.Fatal(err)
	}
	for i := range 6 {
		id, err := trust.ParseID(fmt.Sprintf("spiffe://cluster.local/ns/a/sa/b%d", i))
		if err != nil {
			m.t.Fatal(err)
		}
		token, err := issuer.Prepare(m.profile, ca.Request{ID: id, PublicKey: m.pub})
		if err != nil {
			failures++
			_ = l.Sequence() // a server does this every second
			continue
		}
		c, err := issuer.Issue(m.t.Context(), token)
		if err != nil {
			failures++
			continue
		}
		cert, err := x509.ParseCertificate(c.DER)
		if err != nil {
			m.t.Fatal(err)
		}
		handedOut(cert)
		if i%2 == 1 {
			_ = l.Sequence()
		}
	}
	return failures, nil
}

// audited checks that the audit log has an intent with the right TBS hash for each of certs, and that the issuance log
// verifies after a restart. Unless the machine crashed, the issuance log must have the intents too.
func (m *mint) audited(t *testing.T, name, dir string, certs []*x509.Certificate, machine bool) {
	t.Helper()
	boot := "first"
	if machine {
		boot = "second"
	}
	defer issuelog.SetBootID(boot)()
	log, err := audit.Open(filepath.Join(dir, "audit.jsonl"))
	if err != nil {
		t.Fatalf("%s: the next start fails: %v", name, err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(filepath.Join(dir, "audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	intents := map[string]string{}
	for line := range strings.Lines(string(data)) {
		var r audit.Record
		if json.Unmarshal([]byte(line), &r) == nil && r.Event == audit.Intent {
			intents[r.Serial] = r.TBSHash
		}
	}
	var serials []string
	for _, c := range certs {
		serial := hex.EncodeToString(c.SerialNumber.Bytes())
		sum := sha256.Sum256(c.RawTBSCertificate)
		if intents[serial] != hex.EncodeToString(sum[:]) {
			t.Errorf("%s: serial %s was handed out, and the audit log has intent %q", name, serial, intents[serial])
		}
		serials = append(serials, serial)
	}
	l, err := issuelog.Open(faultConfig(dir))
	if err != nil {
		t.Fatalf("%s: the next start fails: %v", name, err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if machine {
		serials = nil
	}
	check(t, filepath.Join(dir, "log"), nil, serials)
	if t.Failed() {
		t.Fatal(name)
	}
}

// TestInvariant10NothingIsHandedOutWithoutItsIntent checks that every certificate returned to a caller has a logged
// intent, with a fault, process crash or machine crash at each I/O step.
func TestInvariant10NothingIsHandedOutWithoutItsIntent(t *testing.T) {
	defer issuelog.SetBootID("first")()
	m := newMint(t)
	begin := func(t *testing.T) (string, *durabletest.Disk) {
		dir := t.TempDir()
		if _, err := issuelog.Create(faultConfig(dir).Dir, origin); err != nil {
			t.Fatal(err)
		}
		return dir, durabletest.Watch(t, dir)
	}
	one := func(t *testing.T, n int, mode durabletest.Mode) int {
		dir, d := begin(t)
		d.FailAt(n, mode)
		var certs []*x509.Certificate
		failures, err := m.run(dir, func(c *x509.Certificate) { certs = append(certs, c) })
		if err != nil && !d.Dead() {
			failures, err = m.run(dir, func(c *x509.Certificate) { certs = append(certs, c) }) // simulates a restart
		}
		if !d.Dead() && (err != nil || failures > 1 || (n < 0 && failures > 0)) {
			t.Errorf("%s: one fault made %d of 6 requests fail, %v", d.Failed(), failures, err)
		}
		m.audited(t, d.Failed(), d.Copy(), certs, false)
		return d.Steps()
	}
	total := one(t, -1, "")
	if total < 60 {
		t.Errorf("only %d steps were seen", total)
	}
	stride := 1
	if !process.Full() {
		stride = 17
	}
	for n := 0; n < total; n += stride {
		for _, mode := range durabletest.Modes {
			t.Run(fmt.Sprint(n, " ", mode), func(t *testing.T) { one(t, n, mode) })
		}
	}

	dir, d := begin(t)
	if _, err := m.run(dir, func(c *x509.Certificate) { d.Mark(c) }); err != nil {
		t.Fatal(err)
	}
	d.Crashes(stride, func(machine bool, left *durabletest.Left) {
		var certs []*x509.Certificate
		for _, x := range left.Marks {
			certs = append(certs, x.(*x509.Certificate))
		}
		m.audited(t, left.String(), left.Dir, certs, machine)
	})
}

// TestInvariant10IssuanceOnAFullDisk checks that issuance fails on a real, full file system and resumes once space is
// freed, and that every issued certificate is logged.
func TestInvariant10IssuanceOnAFullDisk(t *testing.T) {
	m := newMint(t)
	dir := durabletest.SmallDisk(t, 1<<20)
	if _, err := issuelog.Create(faultConfig(dir).Dir, origin); err != nil {
		t.Fatal(err)
	}
	var certs []*x509.Certificate
	run := func() (failures int) {
		failures, err := m.run(dir, func(c *x509.Certificate) { certs = append(certs, c) })
		if err != nil {
			return 6
		}
		return failures
	}
	if n := run(); n > 0 {
		t.Fatalf("%d of 6 failed on an empty disk", n)
	}
	remove := durabletest.Fill(t, dir)
	failures := 0
	for range 4 {
		failures += run()
	}
	if failures < 12 {
		t.Errorf("only %d of 24 requests failed on a full disk", failures)
	}
	remove()
	if n := run(); n > 0 {
		t.Errorf("with room again %d of 6 failed", n)
	}
	m.audited(t, "full disk", dir, certs, false)
}
