package document

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// eachField calls visit for each stored field below v, while only that field and the path to it are set.
func eachField(v reflect.Value, path string, visit func(path string)) {
	defer v.SetZero()
	switch t := v.Type(); {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Now()))
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			if f := t.Field(i); f.IsExported() && f.Tag.Get("json") != "-" {
				eachField(v.Field(i), path+"."+f.Name, visit)
			}
		}
		return
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		eachField(v.Elem(), path, visit)
		return
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 1, 1))
		eachField(v.Index(0), path, visit)
		return
	case t.Kind() == reflect.Map:
		element := reflect.New(t.Elem()).Elem()
		v.Set(reflect.MakeMap(t))
		eachField(element, path, func(path string) {
			v.SetMapIndex(reflect.Zero(t.Key()), element)
			visit(path)
		})
		return
	case t.Kind() == reflect.String:
		v.SetString("x")
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(1).Convert(t))
	}
	visit(path)
}

// The previous release rejects unknown fields, so a new one would lock it out unnoticed. Change the list only
// for the Go name of a field that keeps its key. Format 14 must refuse to store any other field.
func TestTheStoredFieldsAreThoseOfFormat14(t *testing.T) {
	want := strings.Fields(string(must(os.ReadFile("testdata/format14-fields.txt"))))
	d := new(Document)
	eachField(reflect.ValueOf(d).Elem(), "Document", func(path string) {
		earlier := *d
		earlier.Format = 14
		if i := slices.Index(want, path); i >= 0 {
			want = slices.Delete(want, i, i+1)
		} else if earlier.checkFormat() == nil {
			t.Errorf("%s is not in format 14; see format.go", path)
		}
	})
	if len(want) > 0 {
		t.Errorf("stored documents may have the fields %q, which no longer decode", want)
	}
}

// decodeAs stores a document in a format, and decodes it.
func decodeAs(t *testing.T, d *Document, format int) (*Document, error) {
	sealer := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	d = d.Clone()
	d.Format = format
	data := must(d.Encode(sealer))
	got, err := Decode(data, d.Version, sealer)
	if err != nil {
		return nil, err
	}
	export, _, err := MakeExport(data, d.Version, sealer, "a", ExportFromStore, time.Now())
	if _, exported, err := OpenExport(must(export, err), sealer); err != nil || exported.Format != got.Format {
		t.Errorf("an export of format %d reads as %+v: %v", format, exported, err)
	}
	return got, nil
}

func TestAMigrationKeepsTheContentAndTheDefaults(t *testing.T) {
	for _, defaults := range []bool{false, true} {
		d, _ := migrating(t, PhaseIssue)
		d.DerivedNames = defaults
		d.CrossSigns = defaults
		d.State(td).CRLNumber = 1<<62 + 1 // a float would round it
		for format := 3; format <= NewestFormat; format++ {
			got := must(decodeAs(t, d, format))
			if got.StoredFormat() != format || must(got.Next(nil)).StoredFormat() != max(format, migrate.Target) {
				t.Errorf("format %d is reported as %d", format, got.StoredFormat())
			}
			if got.Logs[0].Until.IsZero() != (format >= 9) {
				t.Errorf("format %d gets the bound %v", format, got.Logs[0].Until)
			}
			got.Logs[0].Until = time.Time{}
			got.Format = d.Format
			if have, want := must(json.Marshal(got)), must(json.Marshal(d)); !bytes.Equal(have, want) {
				t.Errorf("format %d reads as %s, want %s", format, have, want)
			}
		}
	}
}

func TestAMigrationKeepsTheBoundOnUnknownLifetimes(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "issuer", root).Cert
	now := time.Now().Truncate(time.Second)
	longAgo := now.Add(-ca.LeafTTLLimit)
	d := New()
	must(0, d.Add(td, KindRoot, Key{}, nil, root.Cert))
	must(0, d.Add(td, KindIssuer, Key{}, nil, issuer))
	for i := range d.Of(td).Authorities {
		d.Of(td).Authorities[i].Created = longAgo.Add(-time.Hour)
	}
	d.Logs = []LogState{{ID: 1}, {ID: 2, DeclaredDead: &longAgo}, {ID: 3, DeclaredDead: new(longAgo.Add(-2 * time.Hour))}}
	got := must(decodeAs(t, d, 8))
	if live := got.Logs[0].Until; live.Before(clock.Earlier(issuer.NotAfter, now.Add(ca.LeafTTLLimit))) ||
		live.After(issuer.NotAfter) {
		t.Errorf("a live replica has %v, and its issuer expires at %v", live, issuer.NotAfter)
	}
	if last := got.LastExpiry(td, &got.Logs[1], time.Hour); !last.Equal(now.Add(lastSignature)) {
		t.Errorf("a forgotten replica has %v", last)
	}
	if until := got.Logs[2].Until; !until.IsZero() {
		t.Errorf("a replica that was forgotten before the issuer existed has %v", until)
	}
}

func TestAnUnknownFormatIsRefusedWithTheRemedy(t *testing.T) {
	for format, want := range map[int]string{
		2:                "from format 2: no release has written a format below 3; create a new CA",
		NewestFormat + 1: "import an export from before `chancery state upgrade`",
	} {
		if _, err := decodeAs(t, New(), format); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("format %d: %v", format, err)
		}
	}
}

func TestAnES384KeyIsStoredOnlyInItsFormat(t *testing.T) {
	sealer := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	d := New()
	add := func(kt ca.KeyType) string {
		k := must(NewJWTKey(must(ca.GenerateKey(kt)), td, sealer, time.Now()))
		d.State(td).AddJWTKey(k)
		return k.ID
	}
	add(ca.P256)
	id := add(ca.P384)
	must(d.Encode(sealer))
	d.Format = FormatES384 - 1
	if _, err := d.Encode(sealer); err == nil || !strings.Contains(err.Error(), "`chancery state upgrade`") {
		t.Errorf("in format %d: %v", d.Format, err)
	}
	d.State(td).TaintJWTKey(id, time.Now()) // the restore of an older backup keeps such a taint
	must(d.Encode(sealer))
}
