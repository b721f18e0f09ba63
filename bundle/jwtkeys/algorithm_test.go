package jwtkeys

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"

	"github.com/chancery-project/chancery/ca/document"
)

// expectAlgorithm checks that go-spiffe accepts a token of the active key, and that the token, the published key and
// discovery all name the algorithm.
func expectAlgorithm(t *testing.T, c *Controller, want jose.SignatureAlgorithm) {
	t.Helper()
	active := must(c.Signer.Active())
	claims := fmt.Appendf(nil, `{"sub":"%s/web","aud":"a","exp":%d}`, td.URI(), time.Now().Add(time.Minute).Unix())
	token := must(must(active.Signer.Sign(claims)).CompactSerialize())
	must(jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{want}))
	keys := encodeSet(must(c.Discovery.keys()))
	bundle := must(jwtbundle.Parse(spiffeid.RequireTrustDomainFromString(td.String()), keys))
	must(jwtsvid.ParseAndValidate(token, bundle, []string{"a"}))
	var set jose.JSONWebKeySet
	must(0, json.Unmarshal(keys, &set))
	if got := set.Key(active.ID)[0].Algorithm; got != string(want) {
		t.Errorf("the key is published for %s; want %s", got, want)
	}
	if metadata := string(c.settings.configuration()); !strings.Contains(metadata, string(want)) {
		t.Errorf("discovery lacks %s: %s", want, metadata)
	}
}

func TestES384WaitsForItsFormatWhileKeysKeepRotating(t *testing.T) {
	for _, before := range []jose.SignatureAlgorithm{jose.ES256, jose.RS256} {
		bubble(t, func(t *testing.T, f *fleet) {
			a := f.add("a", &Config{KeyType: string(before)})
			a.change(t, func(d *document.Document) { d.Format = document.FormatES384 - 1 })
			f.after(0)
			f.restart(a, &Config{KeyType: "ES384"})
			f.after(0)
			f.expect("in the old format", "active")
			f.after(day)
			f.expect("after a day", "retiring active")
			expectAlgorithm(t, a.c, before)
			if all := a.c.Problems(); len(all) != 1 || !strings.Contains(all[0].Problem, "`chancery state upgrade`") {
				t.Errorf("the findings in the old format are %v", all)
			}

			f.restart(a, &Config{KeyType: "ES384"})
			a.change(t, func(d *document.Document) { d.Format = document.FormatES384 })
			f.after(0)
			expectAlgorithm(t, a.c, jose.ES384)
			if all := a.c.Problems(); len(all) > 0 {
				t.Errorf("the findings after the upgrade are %v", all)
			}
		})
	}
}
