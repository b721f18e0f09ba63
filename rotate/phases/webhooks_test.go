package phases

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/verifiers"
)

func TestTheAPIServerCountsAsAVerifierOfWebhooks(t *testing.T) {
	d := &document.Document{Domains: map[string]*document.DomainState{"td": {}}}
	td := pkitest.Must(trust.ParseDomain("td"))
	for _, tc := range []struct {
		webhooks bool
		root     string
		named    bool
	}{{true, "mldsa65", true}, {false, "mldsa65", false}, {true, "ed25519", false}} {
		got := Doubts(d, td, Evidence{Webhooks: tc.webhooks}, verifiers.Keys(verifiers.Root, tc.root), time.Now())
		if named := len(got) == 1 && strings.Contains(got[0].Text, "API server"); named != tc.named {
			t.Errorf("%+v: %v", tc, got)
		}
	}
}
