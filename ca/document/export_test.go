package document

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

var backupTd = must(trust.ParseDomain("cluster.local"))

func sealer(t testing.TB) *keys.Sealer {
	t.Helper()
	return must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
}

// stored returns an encoded document whose root key is in an external key store.
func stored(s *keys.Sealer) []byte {
	d := New()
	d.Version = 5
	d.State(backupTd).Authorities = []Authority{{ID: "ab", Kind: KindRoot, State: StateActive, KeyRef: "file:0102"}}
	return must(d.Encode(s))
}

// TestExportComesBack checks that an export survives a round trip, lists what it does not include, and matches only its
// own trust domain.
func TestExportComesBack(t *testing.T) {
	s := sealer(t)
	data := stored(s)
	now := time.Date(2026, 11, 30, 12, 0, 0, 5, time.UTC)
	text, made, err := MakeExport(data, 5, s, "ca-1", ExportFromStore, now)
	if err != nil {
		t.Fatal(err)
	}
	got, doc, err := OpenExport(text, s)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Document, data) || doc.Version != 5 || got.Version != 5 || got.Replica != "ca-1" || got.Source != ExportFromStore ||
		!got.Time.Equal(now.Truncate(time.Second)) || !slices.Equal(got.TrustDomains, []string{"cluster.local"}) ||
		!slices.Equal(got.KeyRefs, []string{"file:0102"}) || len(got.NotIncluded) < 4 || got.SealingKey != made.SealingKey {
		t.Errorf("%+v", got)
	}
	if err := got.CheckDomain(doc, must(trust.ParseDomain("cluster.local"))); err != nil {
		t.Error(err)
	}
	if err := got.CheckDomain(doc, must(trust.ParseDomain("other.example"))); err == nil || !strings.Contains(err.Error(), "it belongs to trust domain cluster.local, but the config is for other.example") {
		t.Error(err)
	}
	if _, _, err := MakeExport(data, 6, s, "ca-1", ExportFromStore, now); err == nil {
		t.Error("a document of another version than the store's was exported")
	}
}

// Changing any byte of an export is detected, and the error names the cause.
func TestD9ExportIsAuthenticated(t *testing.T) {
	s := sealer(t)
	text, _, err := MakeExport(stored(s), 5, s, "ca-1", ExportFromStore, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	replace := func(old, new string) []byte {
		if !bytes.Contains(text, []byte(old)) {
			t.Fatalf("there is no %s", old)
		}
		return bytes.Replace(text, []byte(old), []byte(new), 1)
	}
	enclose := func(raw string) []byte {
		return must(json.Marshal(exportFile{json.RawMessage(raw), s.MAC(exportMACInput([]byte(raw)))}))
	}
	for name, c := range map[string]struct {
		data []byte
		want string
	}{
		"nothing":              {nil, "not a state export: EOF"},
		"another file":         {[]byte("trustDomain: a.b\n"), "not a state export"},
		"cut off":              {text[:len(text)/2], "not a state export: unexpected EOF"},
		"twice":                {append(slices.Clone(text), text...), "more than one"},
		"a brace too many":     {append(slices.Clone(text), "}\n"...), "more than one"},
		"a bracket after it":   {append(slices.Clone(text), ']'), "more than one"},
		"another kind":         {replace(`"kind": "chancery`, `"kind": "something`), "its kind is"},
		"another replica":      {replace(`"ca-1"`, `"ca-2"`), "it was modified"},
		"another version":      {replace(`"version": 5`, `"version": 6`), "it was modified"},
		"another trust domain": {replace(`cluster.local`, `evil.local`), "it was modified"},
		"another field":        {replace(`"export": {`, `"more": 1, "export": {`), "unknown field"},
		"a newer format":       {enclose(`{"kind":"chancery state export","format":3,"more":1}`), "format 3; this binary supports up to 2: use a newer one"},
		"an unknown field":     {enclose(`{"kind":"chancery state export","format":1,"more":1}`), "unknown field"},
		"no document":          {enclose(`{"kind":"chancery state export","format":1}`), "the exported document"},
		"too much":             {make([]byte, MaxAnyExportSize+1), "larger than"},
	} {
		if _, _, err := OpenExport(c.data, s); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v; want %q", name, err, c.want)
		}
	}
	if _, _, err := OpenExport(text, sealer(t)); err == nil || !strings.Contains(err.Error(), "was created with sealing key ID") || !strings.Contains(err.Error(), "state.sealingKey") {
		t.Errorf("with another sealing key: %v", err)
	}
	for i := 0; i < len(text); i += 7 {
		changed := slices.Clone(text)
		changed[i] ^= 1
		if _, doc, err := OpenExport(changed, s); err == nil && !bytes.Equal(compact(changed), compact(text)) {
			t.Errorf("with another byte %d it is accepted, as %+v", i, doc)
		}
	}
}

func compact(data []byte) []byte {
	var b bytes.Buffer
	if json.Compact(&b, data) != nil {
		return data
	}
	return b.Bytes()
}

// Nothing is accepted without the sealing key, and no authenticated input causes a panic.
func FuzzExport(f *testing.F) {
	s := sealer(f)
	text, _, err := MakeExport(stored(s), 5, s, "ca-1", ExportFromStore, time.Now())
	if err != nil {
		f.Fatal(err)
	}
	var whole exportFile
	if err := json.Unmarshal(text, &whole); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(whole.Export))
	f.Add([]byte(`{"kind":"chancery state export","format":1,"document":"e30="}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if _, _, err := OpenExport(raw, s); err == nil {
			t.Fatalf("%q was accepted without an authentication code of ours", raw)
		}
		data, err := json.Marshal(exportFile{raw, s.MAC(exportMACInput(compact(raw)))})
		if err != nil {
			return // not JSON
		}
		e, doc, err := OpenExport(data, s)
		if err == nil && (doc == nil || e.Version != doc.Version || e.Kind != exportKind) {
			t.Errorf("%q gives %+v", raw, e)
		}
	})
}
