package dnsnames

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust/hostname"
)

// SharedFirstNames finds the common names that would not identify one service account. With `defaultCommonName: dns`, a
// pod's common name is its first DNS name that fits, and one Service can select the pods of several accounts. The
// result maps each such name to its accounts, which are sorted.
func (g *Guard) SharedFirstNames() map[string][]string {
	accounts := map[string][]string{}
	for _, c := range g.clusters {
		seen := map[*podwatch.Template]bool{} // replicas have the same Services
		c.named.Range(func(_, value any) bool {
			pod := value.(*podwatch.Pod)
			if seen[pod.Template] {
				return true
			}
			seen[pod.Template] = true
			dns, _, _ := g.OfPod(c.Name, pod.Hash[:])
			if name := hostname.FirstThatFits(dns); name != "" && !slices.Contains(accounts[name], pod.Account) {
				accounts[name] = append(accounts[name], pod.Account)
				slices.Sort(accounts[name])
			}
			return true
		})
	}
	maps.DeleteFunc(accounts, func(_ string, all []string) bool { return len(all) < 2 })
	return accounts
}
