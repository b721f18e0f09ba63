package ceremony

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/ceremony"
	"github.com/chancery-project/chancery/trust"
)

// runJSON runs a command with -o json and decodes its output, which must be a single JSON value.
func runJSON[T any](t *testing.T, cmd *cobra.Command, args ...string) (v T) {
	t.Helper()
	var out bytes.Buffer
	cmd.SetArgs(append(args, "-o", "json"))
	cmd.SetOut(&out)
	if err := cmd.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out.Bytes(), &v); err != nil || strings.Contains(out.String(), "PRIVATE") {
		t.Fatalf("invalid output (%v):\n%s", err, &out)
	}
	return v
}

func writeFile(t *testing.T, name, content string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestCeremonyJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	expiry := time.Now().AddDate(1, 0, 0).UTC().Format(time.RFC3339)
	writeFile(t, "first.yaml", fmt.Sprintf(`
trustDomain: example.org
auditLog: audit.jsonl
output: first
steps:
- {name: root, kind: root, key: {generate: p256}, notAfter: %[1]q}
- {name: issuer, kind: issuer, by: root, key: {generate: p256}, notAfter: %[1]q}
`, expiry))
	dry := runJSON[ceremony.Report](t, Command(), "-c", "first.yaml")
	if again := runJSON[ceremony.Report](t, Command(), "-c", "first.yaml"); !reflect.DeepEqual(dry, again) {
		t.Errorf("two dry runs differ:\n%+v\n%+v", dry, again)
	}
	if _, err := os.Stat("first"); err == nil || dry.Signed || len(dry.Steps) != 2 {
		t.Fatalf("dry run: %+v; output directory: %v", dry, err)
	}
	if c := dry.Steps[1].Certificate; c.Serial != "" || !c.NotBefore.IsZero() || c.KeyID != "<ID of issuer-key.pem>" {
		t.Errorf("a dry run shows values that signing will change: %+v", c)
	}

	signed := runJSON[ceremony.Report](t, Command(), "-c", "first.yaml", "--sign")
	if !signed.Signed || signed.Digest != dry.Digest || len(signed.Steps) != 2 {
		t.Fatalf("signed: %+v", signed)
	}
	for _, s := range signed.Steps {
		data, err := os.ReadFile("first/" + s.File)
		if err != nil {
			t.Fatal(err)
		}
		certs, err := trust.ParseCertificates(data)
		if err != nil {
			t.Fatal(err)
		}
		got := s.Certificate
		c := certs[0]
		if got.Serial != hex.EncodeToString(c.SerialNumber.Bytes()) || got.Subject != c.Subject.String() ||
			got.KeyID != hex.EncodeToString(c.SubjectKeyId) || got.PathLen != c.MaxPathLen ||
			!got.NotBefore.Equal(c.NotBefore) || !got.NotAfter.Equal(c.NotAfter) || s.Issuer != c.Issuer.String() {
			t.Errorf("the report does not match %s: %+v", s.File, got)
		}
	}

	root := signed.Steps[0].Certificate
	revoked := []ceremony.RevokedConfig{{
		Serial: signed.Steps[1].Certificate.Serial, Time: root.NotBefore.Format(time.RFC3339), Reason: "superseded",
	}}
	writeFile(t, "second.yaml", fmt.Sprintf(`
trustDomain: example.org
auditLog: audit.jsonl
output: second
existing: [{name: root, certificate: first/root.pem, key: first/%s}]
steps:
- {name: crl, kind: crl, by: root, number: 7, nextUpdate: %q, revoked: [{serial: %q, time: %q, reason: superseded}]}
`, root.KeyFile, expiry, revoked[0].Serial, revoked[0].Time))
	second := runJSON[ceremony.Report](t, Command(), "-c", "second.yaml", "--sign")
	if second.Existing[0].KeyID != root.KeyID || second.Steps[0].IssuerKeyID != root.KeyID {
		t.Errorf("the CRL's signer is not the root: %+v", second)
	}
	crl := second.Steps[0].CRL
	if crl.Number != "7" || crl.ThisUpdate.IsZero() || !reflect.DeepEqual(crl.Revoked, revoked) {
		t.Errorf("CRL: %+v", crl)
	}
}

func TestImportProfileJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "cfssl.json", `{"signing": {"profiles": {
		"mesh": {"usages": ["signing", "server auth", "client auth"], "expiry": "2h", "auth_key": "k"}}}}`)
	got := runJSON[[]profileJSON](t, ImportCommand(), "cfssl.json")
	want := []profileJSON{{
		Name: "mesh", Profile: ca.ProfileConfig{DefaultTTL: "2h0m0s", MaxTTL: "2h0m0s"},
		Notes: []string{"auth_key is ignored: callers authenticate with a token or a certificate"},
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v; want %+v", got, want)
	}
}
