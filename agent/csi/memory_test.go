package csi

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestVolumesShareOneCopyOfTheCRLs(t *testing.T) {
	m := newMemory(func() int64 { return volumes.DefaultMemory })
	const tenThousand = 10_000 * 53 // entries with a reason
	fetched := 0
	get := func(version string) *CRLs {
		return pkitest.Must(m.CRLs(t.Context(), version, func(room int64) (*delivery.FetchCRLsResponse, error) {
			fetched++
			if room >= tenThousand {
				return &delivery.FetchCRLsResponse{Crls: [][]byte{make([]byte, tenThousand)}}, nil
			}
			return &delivery.FetchCRLsResponse{
				Crls: [][]byte{make([]byte, tenThousand/10)}, Omitted: 9000, LongerBytes: tenThousand, Shortest: true,
			}, nil
		}))
	}
	for range 110 {
		m.count(Volume{}, 1)
		get("a")
	}
	m.count(Volume{Content: Content{NoCRLs: true}}, 30)
	long := get("a")
	if fetched != 1 || m.Shortfall(long) != "" || get("b") == long {
		t.Fatalf("fetched %d times, with the shortfall %q", fetched, m.Shortfall(long))
	}

	for m.Suits(long) {
		m.count(Volume{}, 1)
	}
	short := get("b")
	if got := m.Shortfall(short); !strings.HasPrefix(got, "leaves out 9000 revoked certificates, to fit") {
		t.Error(got)
	}
	if m.count(Volume{}, -1); !m.Suits(short) {
		t.Error("one pod that comes and goes has every volume rewritten")
	}
	m.count(Volume{}, 1000)
	if got := m.Shortfall(short); !m.Suits(short) || !strings.Contains(got, "may still exceed") {
		t.Errorf("the shortest CRLs are fetched again and again, or their shortfall is %q", got)
	}
	if m.count(Volume{}, -1020); m.Shortfall(get("b")) != "" {
		t.Error("the whole CRLs have not returned")
	}
}
