package jwtkeys

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/csr"
)

func bubble(t *testing.T, test func(*testing.T, *fleet)) {
	synctest.Test(t, func(t *testing.T) { test(t, newFleet(t)) })
}

func TestKeysAreStoredOnlyWhenEnabled(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", nil)
		version := a.Document().Version
		f.after(0)
		f.after(time.Hour)
		if err := a.c.Signer.Await(t.Context()); !errors.Is(err, csr.ErrJWTDisabled) || a.Document().Version != version {
			t.Fatalf("without the group: %v, and the version went from %d to %d", err, version, a.Document().Version)
		}
		f.restart(a, &Config{})
		f.after(0)
		f.expect("with the group", "active")
		if list := a.c.Status(); list.GetError()+list.GetStalled() != "" {
			t.Errorf("status %v", list)
		}
	})
}

func TestAKeyIsPublishedBeforeItSigns(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		b := f.add("b", &Config{Issuer: "https://id.example"})
		f.after(0)
		first := b.signsWith()
		b.down = true
		b.behind = 1
		next := a.rotate(t)
		if again := a.rotate(t); again != next {
			t.Errorf("a second command prepared %s beside %s", again, next)
		}
		f.after(time.Hour)
		f.expect("while a replica is down", "active prepared")
		if s := a.c.Status().GetStalled(); !strings.HasSuffix(s, "waits for replica b") {
			t.Errorf("the status says %q", s)
		}
		b.down = false
		f.after(0)
		f.after(agentWait - time.Second)
		if k := currentState(a.c.env.Authority).JWTKeys.Get(next); slices.Contains(k.Replicas, "b") {
			t.Fatal("b did not wait for its agent")
		}
		f.after(time.Second)
		f.after(25*time.Minute - time.Second)
		f.expect("before the caches of b's readers have expired", "active prepared")
		if b.signsWith() != first {
			t.Error("b signs with the prepared key")
		}
		f.after(time.Second)
		f.expect("after that", "retiring active")
		if a.signsWith() != next || b.signsWith() != next || currentState(a.c.env.Authority).JWTKeys[0].Key != nil {
			t.Errorf("they sign with %s and %s, or the old private key was kept", a.signsWith(), b.signsWith())
		}
	})
}

func TestAKeyOutlivesItsTokens(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		b := f.add("b", &Config{})
		f.after(0)
		first := a.signsWith()
		f.restart(b, &Config{TTL: "1h"})
		if ttl := must(b.c.Signer.Active()).TTL; ttl != 5*time.Minute {
			t.Fatalf("a TTL of %s is used before the document has it", ttl)
		}
		f.after(0)
		if ttl := must(b.c.Signer.Active()).TTL; ttl != time.Hour {
			t.Fatalf("the TTL is %s", ttl)
		}
		f.restart(b, &Config{TTL: "1m"})
		a.rotate(t)
		b.Refresh(t.Context())
		if err := b.c.reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
		b.down = true // it has confirmed the next key, and then loses the store
		f.after(0)
		f.after(3 * time.Hour)
		f.expect("while a replica still signs with the old key", "retiring active")
		if b.signsWith() != first {
			t.Fatalf("b signs with %s", b.signsWith())
		}
		b.down = false
		f.after(0)
		f.after(time.Hour + time.Minute - time.Second)
		f.expect("within the longest TTL that was used", "retiring active")
		f.after(time.Second)
		f.expect("after it", "active")
	})
}

func TestRotationByAgeAndType(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		f.after(0)
		sequence := currentState(a.c.env.Authority).Sequence()
		f.after(day - time.Second)
		f.expect("on the first day", "active")
		f.after(time.Second)
		f.expect("after a day", "retiring active")
		f.restart(a, &Config{KeyType: "RS256"})
		f.after(0)
		f.expect("after a change of type", "retiring retiring active")
		token := must(must(must(a.c.Signer.Active()).Signer.Sign([]byte("{}"))).CompactSerialize())
		signed := must(jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.RS256}))
		var set jose.JSONWebKeySet
		if err := json.Unmarshal(encodeSet(must(a.c.Discovery.keys())), &set); err != nil {
			t.Fatal(err)
		}
		must(signed.Verify(set))
		f.after(6 * time.Minute)
		f.expect("after the TTL", "active")
		if got := currentState(a.c.env.Authority).Sequence(); got != sequence+4 {
			t.Errorf("two keys came and two went, and the sequence went from %d to %d", sequence, got)
		}
		for range maxKeys - 1 {
			a.rotate(t)
			f.after(0)
		}
		if _, err := a.c.Admin().RotateJWTKey(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "limit") {
			t.Errorf("beyond the limit: %v", err)
		}
	})
}

func TestTaint(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		config := &Config{Issuer: "https://id.example"}
		a := f.add("a", config)
		b := f.add("b", config)
		f.after(0)
		first := a.signsWith()
		b.down = true
		if _, err := a.c.Admin().TaintJWTKey(t.Context(), &adminv1.TaintJWTKeyRequest{Id: "x"}); err == nil {
			t.Error("an unknown key was tainted")
		}
		list := must(a.c.Admin().TaintJWTKey(t.Context(), &adminv1.TaintJWTKeyRequest{Id: first}))
		if !slices.Contains(list.GetReplicasBehind(), "b") || a.signsWith() != errNoKey.Error() {
			t.Errorf("the response is %v, and a signs with %s", list, a.signsWith())
		}
		if err := b.AgentMarks.Check(a.AgentMarks.Current()); err != nil { // as an agent that moves from a to b
			t.Fatal(err)
		}
		if _, err := b.c.Signer.Active(); !errors.Is(err, replica.ErrTainted) {
			t.Errorf("the stale replica: %v", err)
		}
		f.after(0)
		f.expect("at once", "tainted prepared")
		f.after(urgentWait)
		f.expect("without the other replica and the caches", "tainted active")
		if got := sentKeys(t, a)[td.String()]; !slices.Equal(got, []string{a.signsWith()}) {
			t.Errorf("agents have %v", got)
		}
	})
}

func TestACompromisedAuthorityTaintsAllKeys(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		f.after(0)
		a.rotate(t)
		f.after(0)
		a.rotate(t)
		exported := a.Document()
		a.change(t, func(d *document.Document) {
			d.State(td).Taint(document.KindIssuer, must(d.Active(td, document.KindIssuer)).ID, time.Now())
		})
		f.after(0)
		f.after(time.Minute)
		f.expect("after the compromise", "tainted tainted tainted active")

		restored := must(exported.Reissue(a.Document().Version))
		document.KeepExport(restored, a.Document())
		if s := restored.Of(td); len(s.JWTKeys.Published()) != 0 || s.Sequence() <= currentState(a.c.env.Authority).Sequence() {
			t.Errorf("a restore has %d keys, and the sequence %d", len(s.JWTKeys.Published()), s.Sequence())
		}
	})
}

func TestDisablingRemovesTheKeys(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		f.after(0)
		f.restart(a, nil)
		f.after(0)
		f.after(disableAfter - time.Second)
		f.expect("during a rolling update", "active")
		f.after(time.Second)
		f.expect("later", "retiring")
		sequence := currentState(a.c.env.Authority).Sequence()
		f.after(6 * time.Minute)
		f.expect("after the TTL", "")
		if d := a.Document(); d.Of(td).Sequence() <= sequence || !a.sent.Empty {
			t.Errorf("sequence %d after %d, update %+v", d.Of(td).Sequence(), sequence, a.sent)
		}
	})
}

func TestRunActivatesTheFirstKeyForAWaitingRequest(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		start := time.Now()
		go a.c.Run(t.Context())
		if err := a.c.Signer.Await(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := a.c.Signer.Active(); err != nil || time.Since(start) > pollUrgent {
			t.Errorf("after %s: %v", time.Since(start), err)
		}
		synctest.Wait()
	})
}
