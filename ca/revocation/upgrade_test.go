package revocation

import (
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/tbs"
)

// The form of a CRL follows from who took its number, and replicas of two releases do not take numbers in a loop.
func TestCRLFormAcrossUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t, t.TempDir(), false)
		olderReplicaTakes := func() {
			now := time.Now().UTC().Truncate(time.Second)
			content := fmt.Sprintf("%x", sha256.Sum256([]byte("chancery CRL content 1\n")))
			next := document.CRL{Time: now, Until: now.Add(crlLifetime), Content: content}
			if err := w.keeper.TakeCRL(t.Context(), w.keeper.Document(), next); err != nil {
				t.Fatal(err)
			}
		}
		expect := func(number uint64, legacy bool) {
			t.Helper()
			crl := must(x509.ParseRevocationList(w.refresh().CRLs[0]))
			scoped := slices.ContainsFunc(crl.Extensions, func(e pkix.Extension) bool {
				return e.Id.Equal(tbs.OIDIssuingDistributionPoint)
			})
			if crl.Number.Uint64() != number || scoped != legacy {
				t.Fatalf("number %s, legacy form %v; want %d, %v", crl.Number, scoped, number, legacy)
			}
		}
		olderReplicaTakes()
		first := w.keeper.Document().State(td).LastCRL().Number
		expect(first+1, false)
		olderReplicaTakes()
		expect(first+2, true)
		time.Sleep(upgradeEvery)
		expect(first+3, false)
		time.Sleep(upgradeEvery)
		expect(first+3, false)
	})
}
