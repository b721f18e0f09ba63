package meshsync

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

// sentTo describes the policy sets that are due on a stream, and whether the mesh's destinations are.
func sentTo(t *testing.T, s hub.Subscription) string {
	synctest.Wait()
	var all []string
	data := s.Parts().Materialize()
	u := new(chanceryv1.SyncUpdate)
	if err := proto.Unmarshal(data, u); err != nil {
		t.Fatal(err)
	}
	for _, encoded := range u.GetPolicies() {
		set, err := policy.DecodeSet(encoded.GetSet())
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range set.Authorizations {
			text := fmt.Sprint(encoded.GetKey(), ": ", a.Action, " ", a.Ref.Name, " ", a.Broken)
			all = append(all, strings.TrimSpace(text))
		}
	}
	if bytes.Contains(data, []byte("bank/db")) {
		all = append(all, "mesh")
	}
	return strings.Join(all, "; ")
}

func TestAMachineGetsOnlyWhatItsRegistrationsAndEntriesGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "files")
		table := new(notify.Table[[]byte])
		source.Put("files", deny("foo", "for-web", "web", "x"))
		source.Put("files", deny("foo", "for-api", "api", "x"))
		source.Put("files", deny("bank", "secret", "", "x"))
		source.Ready("files")
		x := New(Config{
			Mesh:     table,
			Policies: PolicySource{Subscribe: func(w policy.Workload) PolicySubscription { return source.Subscribe(w) }},
		})
		defer x.Close()
		var entry atomic.Pointer[MachineEntry]
		var edited notify.Signal
		x.Policies.SetMachineEntries(func(_, _, _ string) (*MachineEntry, <-chan struct{}) {
			changed := edited.Next()
			return entry.Load(), changed
		})
		m := new(testMachine)
		register := func(id string) {
			m.list.Store(&chanceryv1.MachineRegistrations{Registrations: []*chanceryv1.Registration{{SpiffeId: id}}})
			m.changed.Notify()
		}
		register("spiffe://td/ns/foo/sa/sa")
		s := x.Open(hub.Peer{Machine: m, Origin: evidence.Origin{Machine: "vm1"}, Wake: func() {}})
		defer s.Close()
		asked := []*chanceryv1.PolicyWorkload{
			workload("own", "api", ""), workload("again", "api", ""),
			{Key: "other", Namespace: "bank", ServiceAccount: "sa", PodUid: mesh.MachinePodUID},
		}
		s.Subscribe(&chanceryv1.SyncRequest{Mesh: true, Workloads: asked})
		labeled := func(app string) *MachineEntry { return &MachineEntry{Labels: map[string]string{"app": app}} }
		for i, step := range []struct {
			entry    *MachineEntry
			id, want string
		}{
			{nil, "/ns/foo/sa/sa", ""},
			{&MachineEntry{Problem: "no entry"}, "/ns/foo/sa/sa", "own: DENY sa no entry"},
			{labeled("web"), "/ns/foo/sa/sa", "own: DENY for-web; mesh"}, // not the agent's labels
			{labeled("web"), "/ns/foo/sa/sa", "mesh"},
			{labeled("api"), "/ns/foo/sa/sa", "own: DENY for-api; mesh"},
			{labeled("api"), "/ci", "own: DENY sa machine vm1 has no registration for /ns/foo/sa/sa"},
		} {
			entry.Store(step.entry)
			edited.Notify()
			register("spiffe://td" + step.id)
			table.Apply(map[string][]byte{"bank/db": fmt.Append(nil, i)}, nil)
			eq(t, fmt.Sprint("step ", i), sentTo(t, s), step.want)
		}
		eq(t, "subscriptions at the source", len(source.Workloads()), 0)
	})
}

// On this stream, no node has listed pods.
func TestAMachinesSubscriptionIsNotTakenForASidecars(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		w.attacher.Ready("files")
		a := w.open("a")
		asked := workload("1", "web", "")
		asked.PodUid = mesh.MachinePodUID
		a.Subscribe([]*chanceryv1.PolicyWorkload{asked})
		eq(t, "sent", a.told(), "")
	})
}
