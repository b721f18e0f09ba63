package federation

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func TestParseReadsEverySavedForm(t *testing.T) {
	td := pkitest.Must(trust.ParseDomain("example.org"))
	pem := pkitest.PEM(pkitest.New(t, "root", nil))
	want := pkitest.Must(spiffebundle.ParsePEM(td, []byte(pem)))
	der := want.Roots[0].Raw
	if got, err := ParseBundle(td, der); err != nil || !got.Same(want) {
		t.Errorf("DER: got %v, %v", got, err)
	}
	for format, text := range map[string]string{
		"PEM": pem, "JSON": "\n" + string(pkitest.Must(want.Marshal())),
		"base64 of DER": base64.StdEncoding.EncodeToString(der) + "\n",
		"base64 of PEM": base64.StdEncoding.EncodeToString([]byte(pem)),
	} {
		for encoding, saved := range map[string]string{
			"UTF-8":        text,
			"BOM and CRLF": "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"),
			"UTF-16":       "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00",
		} {
			if got, err := ParseBundle(td, []byte(saved)); err != nil || !got.Same(want) {
				t.Errorf("%s in %s: got %v, %v; want %v", format, encoding, got, err, want)
			}
		}
	}
}

func TestParseNamesTheWrongKindOfFile(t *testing.T) {
	root := pkitest.PEM(pkitest.New(t, "root", nil))
	wide := func(text string) string { return strings.Join(strings.Split(text, ""), "\x00") + "\x00" }
	for data, want := range map[string]string{
		string(pkitest.Must(spiffebundle.MarshalMap(&spiffebundle.Bundle{Domain: partner}))): `it is a bundle map; ` +
			"extract one bundle with `jq '.trust_domains[\"b.example\"]'`",
		"":                               "expected a JSON object, or roots in PEM, DER or base64",
		"keys: []":                       "expected a JSON object, or roots in PEM, DER or base64",
		pkitest.KeyPEM(pkitest.NewKey()): "expected a CERTIFICATE",

		fmt.Sprintf(`{"data": {"certificate": %q}}`, root): "PEM inside JSON",
		fmt.Sprintf(`{"Roots": [{"RootCert": %q}]}`, root): "PEM inside JSON",
		wide(root):           "UTF-16 without a byte order mark",
		wide(`{"keys": []}`): "UTF-16 without a byte order mark",
		root + wide(root):    "UTF-16 without a byte order mark",
	} {
		if _, err := ParseBundle(partner, []byte(data)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
