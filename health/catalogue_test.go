package health

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestARemedyForHostsAlsoHasOneForKubernetes(t *testing.T) {
	hostOnly := regexp.MustCompile(`systemctl|\.timer|doctor -c|state import|on (a host|hosts)`)
	lostServer := []string{"replica.gone", "replica.unreachable", "mark.unusable"}
	for _, e := range Catalogue {
		if hostOnly.MatchString(e.Remedy) && !strings.Contains(strings.ToLower(e.Remedy), "kubernetes") {
			t.Errorf("%s has a remedy only for hosts: %s", e.ID, e.Remedy)
		}
		if slices.Contains(lostServer, e.ID) && !strings.Contains(e.Remedy, "#replace-a-server-on-kubernetes") {
			t.Errorf("%s does not name the recipe for a lost server: %s", e.ID, e.Remedy)
		}
	}
}

// A restarted agent rejects the same update again, and keeps its cached SVID.
func TestNoRestartIsAdvisedForARefusal(t *testing.T) {
	restart := regexp.MustCompile(`(?i)restart (it|them|the)`)
	for _, id := range []string{"crl.unacknowledged", "crl.withheld", "agent.failing", "pod.annotation", "store.down"} {
		if remedy := entry(id).Remedy; restart.MatchString(remedy) {
			t.Errorf("%s: %s", id, remedy)
		}
	}
}

func TestStoreDownSaysThatIssuanceContinuesOnlyIfItDoes(t *testing.T) {
	for _, notReady := range []string{"", "the authority document was rolled back or replaced"} {
		s := caWith(t, RenewedByServer)
		s.NotReady = notReady
		s.Store = &Store{Confirmed: &s.Time, Error: cmp.Or(notReady, "refused")}
		all := Judge(s)
		f := all[slices.IndexFunc(all, func(f Finding) bool { return f.ID == "store.down" })]
		continues := strings.Contains(strings.ToLower(f.Meaning+f.Remedy), "issuance continues")
		if continues != (notReady == "") || strings.Contains(f.Remedy, "Do not restart") == continues {
			t.Errorf("beside %q: %+v", notReady, f)
		}
	}
}
