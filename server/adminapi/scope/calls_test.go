package scope

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	ownID     = "spiffe://td/ns/shop/sa/web"
	foreignID = "spiffe://td/ns/pay/sa/ledger"
)

// team is the admin of the namespace shop, of the account report in pay, and of the machines shop-*.
type team struct {
	*testing.T
	*Enforcer
}

func newTeam(t *testing.T, revocations ...document.Revocation) team {
	dir := t.TempDir()
	st := pkitest.Must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))
	t.Cleanup(func() { st.Close() })
	c := replica.Config{
		Name: "one", Domain: pkitest.Must(trust.ParseDomain("td")), Store: st,
		Sealer: pkitest.Must(keys.CreateSealer(filepath.Join(dir, "key"))),
	}
	doc := document.New()
	doc.State(c.Domain).Revocations = revocations
	pkitest.Must(0, st.Create(t.Context(), doc.Version, pkitest.Must(doc.Encode(c.Sealer))))
	set := pkitest.Must(parse(t, "{name: team, idPaths: [/ns/shop, /ns/pay/sa/report], machines: [shop-*]}"))
	own := pkitest.Must(replica.Open(t.Context(), c))
	table := pkitest.Must(rows.Open(t.Context(), rows.Config{Replica: own, Store: st}))
	return team{t, &Enforcer{Set: func() *Set { return set }, Rows: table, Domain: c.Domain}}
}

// expect makes a call whose handler gives this answer, which may be an error. The result must have the text want, or be
// no error if that is empty.
func (m team) expect(method string, request, answer any, want string) {
	m.Helper()
	ctx := access.WithCaller(m.Context(), access.Caller{Name: "tess", Role: roles.Scoped, Scopes: []string{"team"}})
	_, err := m.Call(ctx, "/chancery.v1."+method, request, func(context.Context, any) (any, error) {
		if err, fails := answer.(error); fails {
			return nil, err
		}
		return answer, nil
	})
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		m.Errorf("%s of %v: got %v, want %q", method, request, err, want)
	}
}

func TestATeamInspectsOnlyItsOwnPods(t *testing.T) {
	m := newTeam(t)
	for _, c := range []struct{ namespace, id, want string }{
		{"shop", ownID, ""},
		{"pay", "spiffe://td/ns/pay/sa/report", ""},
		{"pay", foreignID, "outside your scope"},
		{"other", ownID, "outside your scope"},
	} {
		m.expect("Inspection/InspectWorkload", &adminv1.InspectWorkloadRequest{Namespace: c.namespace, Pod: "a"},
			&adminv1.InspectWorkloadResponse{SpiffeId: c.id}, c.want)
	}
}

func TestATeamInspectsOnlyItsOwnCertificates(t *testing.T) {
	m := newTeam(t)
	// One account of pay does not make that namespace the team's.
	for namespace, want := range map[string]string{
		"shop": "", "pay": "outside your scope", "shop2": "outside your scope", "": "give the Certificate's namespace",
	} {
		m.expect("Secrets/InspectCertificate", &adminv1.InspectCertificateRequest{Namespace: namespace, Name: "web"},
			new(adminv1.InspectedSecret), want)
	}
}

func TestATeamListsOnlyItsOwnIdentitiesAndPolicies(t *testing.T) {
	m := newTeam(t)
	for id, want := range map[string]string{ownID: "", foreignID: "outside your scope"} {
		request := &adminv1.ListIdentitiesRequest{Query: &adminv1.IdentityQuery{Search: id}}
		m.expect("Inspection/ListIdentities", request, nil, want)
		m.expect("Admin/Restore", &chanceryv1.RestoreRequest{SpiffeId: id}, nil, want)
	}
}

func TestATeamRevokesOnlyCertificatesThatWereCheckedToBeItsOwn(t *testing.T) {
	m := newTeam(t)
	for _, c := range []struct {
		predicate *chanceryv1.Predicate
		listed    string
		count     uint64
		want      string
	}{
		{&chanceryv1.Predicate{SpiffeId: ownID}, ownID, 1, ""},
		{&chanceryv1.Predicate{SpiffeId: foreignID}, foreignID, 1, "outside your scope"},
		{&chanceryv1.Predicate{Serial: "01"}, ownID, 1, ""},
		{&chanceryv1.Predicate{Serial: "01"}, foreignID, 1, "no unexpired certificate of your scope"},
		{&chanceryv1.Predicate{Node: machineNode + "shop-1"}, ownID, 1, ""},
		{&chanceryv1.Predicate{Node: machineNode + "shop-1"}, ownID, 2, "too many certificates to check"},
		{&chanceryv1.Predicate{Node: machineNode + "shop-1"}, foreignID, 1, "also used outside your scope"},
		{&chanceryv1.Predicate{Node: machineNode + "pay-1"}, ownID, 1, "outside your scope"},
		{&chanceryv1.Predicate{Node: "Kubernetes/node-1"}, ownID, 1, "only an admin may revoke"},
	} {
		listed := []*chanceryv1.RevokedCertificate{{SpiffeId: c.listed}}
		plan := &chanceryv1.RevokeResponse{Count: c.count, Certificates: listed}
		m.Plan = func(context.Context, *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) { return plan, nil }
		for _, dryRun := range []bool{false, true} {
			m.expect("Admin/Revoke", &chanceryv1.RevokeRequest{Predicate: c.predicate, DryRun: dryRun}, plan, c.want)
		}
	}
	m.Plan = func(context.Context, *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
		return nil, status.Error(codes.Unavailable, "the log cannot be read")
	}
	machine := &chanceryv1.Predicate{Node: machineNode + "shop-1"}
	m.expect("Admin/Revoke", &chanceryv1.RevokeRequest{Predicate: machine}, nil, "the log")
}

func TestATeamCannotUseUpAllRevocations(t *testing.T) {
	var stored []document.Revocation
	for i := range maxRevocations {
		stored = append(stored, document.Revocation{Predicate: document.Predicate{SPIFFEID: fmt.Sprint(ownID, i)}})
	}
	request := &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: ownID}}
	newTeam(t, stored[1:]...).expect("Admin/Revoke", request, new(chanceryv1.RevokeResponse), "")
	newTeam(t, stored...).expect("Admin/Revoke", request, nil, "which is its limit")
}

func TestATeamWritesOnlyItsOwnRegistrations(t *testing.T) {
	m := newTeam(t)
	ctx := rows.WithLimit(t.Context(), m.Set().ofCaller([]string{"team"}))
	for path, refused := range map[string]bool{"/ns/shop/sa/web": false, "/ns/pay/sa/ledger": true} {
		write := rows.Write{Name: "r", After: &document.Registration{Path: path, Machine: "shop-1"}}
		if err := rows.LimitOf(ctx).Check(m.Rows, []rows.Write{write}); (err != nil) != refused {
			t.Errorf("%s: %v", path, err)
		}
	}
}
