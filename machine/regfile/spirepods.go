package regfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

const seeClusterSPIFFEID = "describe it in a ClusterSPIFFEID (docs/move-in/spire.md#move-pods)"

// selectsPods reports whether only the processes of pods can match the entry.
func (e *spireEntry) selectsPods() bool {
	for _, s := range e.Selectors {
		if s.Type == "k8s" {
			return true
		}
	}
	return false
}

// checkPods handles an entry for pods, which gets no registration. Pods get the ID of their service account anyway. It
// returns notes if that is the entry's ID, and an error if the pods would lose their ID or DNS names.
func checkPods(e *spireEntry) (notes []string, _ error) {
	id, err := trust.ParseID(e.SPIFFEID.String())
	if err != nil {
		return nil, err
	}
	namespace, account, isAccount := id.Workload()
	own := []string{"k8s:ns:" + namespace, "k8s:sa:" + account}
	var others []string
	for _, s := range e.Selectors {
		others = append(others, s.Type+":"+s.Value)
	}
	// starts reports whether a selector has a prefix. By the time it is called, others no longer has those in own.
	starts := func(prefix string) bool {
		return slices.ContainsFunc(others, func(s string) bool { return strings.HasPrefix(s, prefix) })
	}
	// proven: the selectors name exactly the namespace and the account of the ID.
	proven := slices.Contains(others, own[0]) && slices.Contains(others, own[1])
	others = slices.DeleteFunc(others, func(s string) bool { return slices.Contains(own, s) })
	switch {
	case !isAccount || starts("k8s:ns:") || starts("k8s:sa:") || (!proven && !starts("k8s:pod-uid:")):
		return nil, errors.New("it selects pods, which get only /ns/NAMESPACE/sa/ACCOUNT by default; " +
			seeClusterSPIFFEID)
	case len(e.DNSNames) > 0:
		return nil, errors.New("its pods keep their ID, but not their DNS names; " + seeClusterSPIFFEID)
	case !proven:
		notes = append(notes,
			"its pod keeps the ID if it runs as that service account, which `chancery spire pods` checks")
	case len(others) > 0:
		notes = append(notes, fmt.Sprintf("its pods keep their ID, but %.200s no longer limits it",
			strings.Join(others, ", ")))
	default:
		notes = append(notes, "its pods keep their ID without a registration")
	}
	if e.Hint != "" || e.TTL != 0 || e.JWTTTL != 0 {
		notes = append(notes, "its hint and lifetimes are not carried over; to keep them, "+seeClusterSPIFFEID)
	}
	more, err := e.otherNotes()
	return append(notes, more...), err
}
