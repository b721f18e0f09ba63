package federation

import (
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
	for format, text := range map[string]string{"PEM": pem, "JSON": string(pkitest.Must(want.Marshal()))} {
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
