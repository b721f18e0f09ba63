package peers

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/mesh/global"
)

func newReceiver() *receiver {
	west := global.Cluster{Name: "west", Ranges: []netip.Prefix{netip.MustParsePrefix("10.2.0.0/16")}, Server: "west:1"}
	return &receiver{source: global.NewGroup([]global.Cluster{west}, func(*global.Source, []string) {})[0]}
}

func response(exports string, complete bool) *adminv1.WatchExportsResponse {
	return &adminv1.WatchExportsResponse{Exports: []byte(exports), Complete: complete}
}

func TestABadChangeLeavesTheLastGoodCopy(t *testing.T) {
	const endpoint = `{"port": 80, "target": "10.2.0.1:8080"}`
	for exports, want := range map[string]string{
		`[]`:                  "cannot unmarshal",
		`{"cart": {}}`:        "not the NAMESPACE/NAME",
		`{"shop/cart/x": {}}`: "not the NAMESPACE/NAME",
		`{"shop/c\nart": {}}`: `"shop/c\nart" is not`,
		`{"settings/": null}`: "not the NAMESPACE/NAME",
		`{"shop/cart": {"accounts": ["../../bank/sa/ledger"]}}`:                        "invalid service account",
		`{"shop/cart": {"accounts": ["spiffe://cluster.local/ns/bank/sa/ledger"]}}`:    "invalid service account",
		`{"shop/cart": {"endpoints": [{"port": 80, "target": "a.example:80"}]}}`:       "ParseAddr",
		`{"shop/cart": {"endpoints": [{"port": 80}]}}`:                                 "invalid endpoint",
		`{"shop/cart": {"endpoints": [` + strings.Repeat(endpoint+",", 1000) + `{}]}}`: "has 1001 endpoints",
	} {
		r := newReceiver()
		if err := r.take(response(`{"shop/cart": {"accounts": ["a"], "endpoints": [`+endpoint+`]}}`, true)); err != nil {
			t.Fatal(err)
		}
		if err := r.take(response(`{"shop/cart": null}`, false)); err != nil {
			t.Fatal(err)
		}
		if err := r.take(response(exports, true)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: want %q, got %v", exports, want, err)
		}
		if x := r.source.All()["shop/cart"]; x == nil || len(x.Endpoints) != 1 {
			t.Errorf("%.80s: the copy is now %v", exports, x)
		}
	}
}

func TestAClusterThatIsTooOldIsRefused(t *testing.T) {
	resp := response(`{"shop/cart": {}}`, true)
	resp.Protocol = syncwire.OldestProtocol - 1
	r := newReceiver()
	if err := r.take(resp); err != (syncwire.TooOld{Role: "cluster"}) || len(r.source.All()) > 0 {
		t.Errorf("got %v, and the copy is %v", err, r.source.All())
	}
}

func TestAChangeThatNeverEndsIsRefused(t *testing.T) {
	r := newReceiver()
	batch := `{"a/b": {"endpoints": [` + strings.Repeat(`{"port":1,"target":"10.2.0.1:1"},`, 998) +
		`{"port":1,"target":"10.2.0.1:1"}]}}`
	for range 2*global.ClusterQuota/1000 + 1 {
		if err := r.take(response(batch, false)); err != nil {
			return
		}
	}
	t.Errorf("it has collected %d", r.cost)
}

// pipe hands each response to a receiver.
type pipe struct {
	grpc.ServerStream
	to *receiver
}

func (p pipe) SendMsg(m any) error {
	resp := m.(*adminv1.WatchExportsResponse)
	if len(resp.Exports) > maxResponse-16 {
		return status.Errorf(codes.ResourceExhausted, "a response has %d bytes", len(resp.Exports))
	}
	return p.to.take(resp)
}

func TestTheLargestExportsFitTheResponses(t *testing.T) {
	r := newReceiver()
	all := global.Exports{}
	x := new(global.Export)
	for range global.MaxAccounts {
		x.Accounts = append(x.Accounts, strings.Repeat("a", 253))
	}
	for i := range global.ClusterQuota / global.Cost(x) {
		all[fmt.Sprintf("%063d/%063d", i%20, i)] = x
	}
	if err := send(pipe{to: r}, all); err != nil || len(r.source.All()) != len(all) {
		t.Errorf("%d of %d have arrived: %v", len(r.source.All()), len(all), err)
	}
}
