package backup

import (
	"crypto/ed25519"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// An attacker has written to the store. After a recovery, nothing that was stolen or added there grants access.
func TestARecoveryEndsWhatTheThiefHolds(t *testing.T) {
	now := time.Now().UTC().Truncate(time.Second)
	domain := pkitest.Must(trust.ParseDomain("a.example"))
	theft := Theft{
		Domain: domain, Since: now.Add(-time.Hour), By: document.Import{Time: now, Actor: "test"},
		StolenKeys: keys.NewSealingKey(), SealingKey: keys.NewSealingKey(),
	}
	stolen := pkitest.Must(keys.ParseSealer(theft.StolenKeys, ""))
	fresh := pkitest.Must(keys.ParseSealer(theft.SealingKey, ""))
	company := pkitest.New(t, "company", nil)
	his := pkitest.New(t, "his", nil)
	issuer := pkitest.New(t, "issuer", company)
	d := document.New()
	for _, err := range []error{
		d.Add(domain, document.KindRoot, document.Key{}, nil, company.Cert),
		d.Add(domain, document.KindIssuer, document.Key{Signer: issuer.Key}, stolen, issuer.Cert),
		d.Add(domain, document.KindRoot, document.Key{}, nil, his.Cert), d.ReplaceCredential(domain, stolen),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	pkitest.Must(document.MakeBundleKey(d, domain, stolen))
	was := d.Of(domain)
	was.AdminCertificates = []document.AdminCertificate{{Issued: now, NotAfter: now.Add(time.Hour)}}
	was.Downstream = []document.DownstreamServer{
		{Cluster: "his", Account: document.JoinedAccount, Join: &document.DownstreamJoin{Created: now, Expires: now.Add(time.Hour)}},
	}
	d.Logs[0].Key = "log key"

	next, report, err := Recover(d, 0, theft)
	if err != nil {
		t.Fatal(err)
	}
	s := next.Of(domain)
	for cert, want := range map[*pkitest.CA]bool{company: false, his: true, issuer: true} {
		if got := s.Taints().CheckUntainted(cert.Cert) != nil; got != want {
			t.Errorf("%s is tainted: %t", cert.Cert.Subject, got)
		}
	}
	if len(s.AdminCertificates) > 0 || s.Credential != nil || s.Downstream[0].Join.Admits(now) || len(next.Live()) > 0 {
		t.Errorf("a credential has survived: %+v", s)
	}
	_, errIssuer := s.Authorities.Get(document.KindIssuer, pki.ID(issuer.Cert)).OpenKey(t.Context(), domain, fresh, nil)
	_, errBundle := document.OpenBundleKey(s.BundleKey, domain, stolen)
	ended := []string{was.BundleKey.Pin(), "log key"}
	if errIssuer != nil || errBundle == nil || !slices.Equal(s.Recovered.Logs, ended) {
		t.Errorf("with the new key: %v; with the stolen one: %v; %+v", errIssuer, errBundle, s.Recovered)
	}
	text := strings.Join(report.Lines(), "\n")
	for _, want := range []string{
		"root " + pki.ID(his.Cert) + " was added", "cluster his was added", was.BundleKey.Pin() + "  and rejects this CA",
		"--issuer --reason compromised",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
		}
	}

	t.Log("a ticket for a recovery key that the thief has removed from the state needs force")
	_, recoveryKey, _ := ed25519.GenerateKey(nil)
	theft.Ticket = pkitest.Must(endorsement.NewTicket(recoveryKey, 1))
	if _, _, err := Recover(d, 0, theft); err == nil || !strings.Contains(err.Error(), "no recovery key") {
		t.Errorf("without force: %v", err)
	}
	theft.Force = true
	next, _, err = Recover(d, 0, theft)
	client := endorsement.Trust{Pin: "the thief's", Recovery: endorsement.PinOf(endorsement.PublicKey(recoveryKey))}
	if err != nil || client.Follow(next.Of(domain).KeyHistory).Pin != next.Of(domain).BundleKey.Pin() {
		t.Errorf("a client that knows the key does not follow: %v", err)
	}
}

func TestForeignSecrets(t *testing.T) {
	type tree = map[string]any
	got := ExternalSecrets(tree{
		"state":          tree{"sealingKey": "k", "postgres": tree{"url": "u", "passwordFile": "p"}},
		"clusters":       []tree{{"name": "a"}, {"kubeconfig": "k"}},
		"bundleEndpoint": tree{"key": "k", "certificate": "c"},
		"federation":     []tree{{"url": "u", "bundleKey": "b"}},
		"mesh":           tree{"matchExpressions": []tree{{"key": "label"}}},
		"parent":         tree{"vault": tree{"tokenFile": ""}},
	})
	want := []string{"bundleEndpoint.key", "clusters[1].kubeconfig", "state.postgres.passwordFile", "state.postgres.url"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Without a ticket, a recovery and its rotation leave no key of the latest backup. Backups must go on nevertheless.
func TestARecoveredStateReplacesTheBackupFromBeforeTheTheft(t *testing.T) {
	now := time.Now().UTC().Truncate(time.Second)
	domain := pkitest.Must(trust.ParseDomain("a.example"))
	by := document.Import{Time: now, Actor: "test"}
	var key string // the present sealing key
	sealer := func() *keys.Sealer { return pkitest.Must(keys.ParseSealer(key, "")) }
	addRoot := func(d *document.Document) {
		root := pkitest.New(t, "root", nil)
		if err := d.Add(domain, document.KindRoot, document.Key{Signer: root.Key}, sealer(), root.Cert); err != nil {
			t.Fatal(err)
		}
	}
	newCA := func(logKey string) *document.Document {
		d := document.New()
		key = keys.NewSealingKey()
		d.Logs[0].Key = logKey
		addRoot(d)
		pkitest.Must(document.MakeBundleKey(d, domain, sealer()))
		return d
	}
	type step func(*document.Document) *document.Document
	restore := func(d *document.Document) *document.Document { return pkitest.Must(d.ReissueBy(0, by)) }
	recoverCA := func(d *document.Document) *document.Document {
		theft := Theft{Domain: domain, Since: now, By: by, StolenKeys: key, SealingKey: keys.NewSealingKey()}
		next, _, err := Recover(d, 0, theft)
		if err != nil {
			t.Fatal(err)
		}
		key = theft.SealingKey
		return next
	}
	rotate := func(d *document.Document) *document.Document {
		s := d.Of(domain)
		s.Past = append(s.Past, document.PastRotation{Reason: document.ReasonCompromised, FromRoot: s.Authorities[0].ID})
		s.Authorities = nil
		addRoot(d)
		return d
	}
	withoutLog := func(d *document.Document) *document.Document {
		d.Logs[0].Key = ""
		return d
	}
	for name, steps := range map[string][]step{
		"a recovery without a log":    {withoutLog, recoverCA, rotate},
		"a recovery":                  {recoverCA},
		"a recovery and its rotation": {recoverCA, rotate},
		"a restore and a recovery":    {restore, recoverCA},
		"two recoveries":              {recoverCA, rotate, recoverCA, rotate},
	} {
		other := newCA("another log key")
		backup := newCA("log key")
		state := backup
		for _, step := range steps {
			state = step(state)
		}
		if why := Lacks(state, backup, now); why != "" {
			t.Errorf("after %s, the backup is not replaced: %s", name, why)
		}
		if Lacks(backup, state, now) == "" {
			t.Errorf("after %s, the stolen state may replace a backup of the recovered one", name)
		}
		if Compare(state, backup) == Unrelated || Compare(state, other) != Unrelated {
			t.Errorf("after %s, the state is taken for another CA", name)
		}
		_, _, err := Merge(backup, 0, by, State{Document: state})
		if err == nil || !strings.Contains(err.Error(), "from before the theft") {
			t.Errorf("after %s, a restore may bring back the stolen bundle key: %v", name, err)
		}
		if _, _, err := Merge(state, 0, by, State{Document: backup}); err != nil {
			t.Errorf("after %s, the recovered state cannot replace the stolen one: %v", name, err)
		}
		later := state.Clone()
		later.Of(domain).BundleKey = other.Of(domain).BundleKey
		if why := Lacks(restore(restore(state)), later, now); !strings.Contains(why, "lacks the bundle key") {
			t.Errorf("%s excuses the loss of a later bundle key: %q", name, why)
		}
	}
}

// robbed returns the document of a CA with a recovery key, and a Theft that describes the compromise of its server.
func robbed(t *testing.T) (*document.Document, Theft) {
	now := time.Now().UTC().Truncate(time.Second)
	theft := Theft{
		Domain: pkitest.Must(trust.ParseDomain(domain)), Since: now, By: document.Import{Time: now, Actor: "test"},
		StolenKeys: keys.NewSealingKey(), SealingKey: keys.NewSealingKey(),
	}
	sealer := pkitest.Must(keys.ParseSealer(theft.StolenKeys, ""))
	d := first()
	s := d.Domains[domain]
	_, key, _ := ed25519.GenerateKey(nil)
	_, recoveryKey, _ := ed25519.GenerateKey(nil)
	s.BundleKey = pkitest.Must(document.SealBundleKey(key, theft.Domain, sealer))
	named := endorsement.Statement{Kind: endorsement.Introduce, Recovery: endorsement.PublicKey(recoveryKey)}
	named.Key = s.BundleKey.Public
	if err := named.Sign(key); err != nil {
		t.Fatal(err)
	}
	s.AddStatement(named)
	theft.Ticket = pkitest.Must(endorsement.NewTicket(recoveryKey, 1))
	return d, theft
}

func recovered(t *testing.T, d *document.Document, theft Theft) *document.Document {
	t.Helper()
	next, _, err := Recover(d, 0, theft)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// The backup's root was replaced before the theft, so the recovery has not tainted it. Its key is stolen all the same.
func TestNoRestoreBringsBackAKeyFromBeforeARecovery(t *testing.T) {
	backup, theft := robbed(t)
	was := backup.Domains[domain]
	was.Credential = &document.BundleKey{Public: []byte("stolen")}
	was.Requested = &document.RequestedIssuer{ID: "stolen"}
	was.AdminCertificates = []document.AdminCertificate{{Hash: "stolen"}}
	was.JWTKeys = []document.JWTKey{{ID: "stolen", State: document.JWTActive}}
	backup.Logs[0].Key = "stolen"
	stolen := after(backup, "x")
	stolen.Domains[domain].Authorities[0].ID = "r2"
	stolen.Domains[domain].JWTKeys = nil
	state := recovered(t, stolen, theft)
	for name, c := range map[string]struct{ backup, stored *document.Document }{
		"an earlier backup": {backup, state}, "a later backup": {state, backup},
	} {
		next, _, _ := replace(c.backup, State{Document: c.stored})
		s := next.Domains[domain]
		held := len(s.Requests()) + len(s.AdminCertificates) + len(s.JWTKeys.Published()) + len(next.Live())
		if held > 0 || s.Credential != nil || s.Authorities.Get(document.KindRoot, "r1") != nil || s.Recovered == nil ||
			s.BundleKey.Pin() != state.Domains[domain].BundleKey.Pin() {
			t.Errorf("%s gives %+v, with the replicas %+v", name, s, next.Logs)
		}
	}

	t.Log("release 0.5.0 recorded nothing of a CA without an issuance log")
	theft.Ticket = nil
	theft.Force = true
	state = recovered(t, stolen, theft)
	state.Domains[domain].Recovered.Logs = nil
	if _, _, err := Merge(backup, 0, theft.By, State{Document: state}); err == nil {
		t.Error("the stolen bundle key is back")
	}
}

// A recovery without a ticket has started from an old backup. Only a later backup knows of the cluster's theft.
func TestAStolenStateRefusesButGrantsNothing(t *testing.T) {
	old, theft := robbed(t)
	theft.Ticket = nil
	theft.Force = true
	old.Domains[domain].Downstream = []document.DownstreamServer{{
		Cluster: "east", Join: &document.DownstreamJoin{Pin: "a"},
		JWT: document.ClusterJWT{Keys: []document.ClusterJWTKey{{ID: "k"}}},
	}}
	latest := after(old, "x")
	s := latest.Domains[domain]
	s.Downstream[0].Join = document.DownstreamJoin{Created: time.Now(), Pin: "b"}.After(s.Downstream[0].Join)
	s.Downstream[0].JWT.Keys = []document.ClusterJWTKey{{ID: "tainted", Tainted: true}}
	s.Downstream = append(s.Downstream, document.DownstreamServer{Cluster: "his", Join: s.Downstream[0].Join})
	next, _, _ := replace(recovered(t, old, theft), State{Document: latest})
	got := next.Domains[domain].Downstream
	refused := !got[0].Join.Admits(time.Now()) && got[0].Join.Refuses("a")
	if len(got) != 1 || !refused || got[0].JWT.Key("tainted") == nil {
		t.Errorf("the clusters are %+v, the first with %+v", got, got[0].Join)
	}
}

func TestABackupIsNotReplacedByAStateThatUndoesItsUpdates(t *testing.T) {
	old, theft := robbed(t)
	old = importing(old, 1, theft.Since.Add(-time.Hour))
	latest := importing(old, 2, theft.Since)
	if why := Lacks(recovered(t, restored(old, 0, "a"), theft), latest, theft.Since); !strings.Contains(why, partner) {
		t.Errorf("after the restore of an older backup: %q", why)
	}
	later := importing(recovered(t, restored(latest, 0, "a"), theft), 3, theft.Since.Add(time.Hour))
	if why := Lacks(later, latest, theft.Since); why != "" {
		t.Errorf("after the restore of that backup: %q", why)
	}
}
