package distribute

import (
	"bytes"
	"fmt"
	"slices"
	"sort"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/volumes"
)

// The CRLs exist in several sizes, because readers have different limits. The usual ones list at most
// revocation.MaxEntries certificates. Envoy gets the full ones, and ConfigMaps and CSI volumes may need shorter ones.

// shorterCRLs returns the CRLs for volumes that have no room for the usual ones.
func shorterCRLs(l *revocation.Lists) []*chanceryv1.ShorterCRLs {
	small := l.ShorterCRLs[0]
	tiny := l.ShorterCRLs[1]
	if len(small)+len(tiny) == 0 {
		return nil
	}
	return []*chanceryv1.ShorterCRLs{{Crls: small}, {Crls: tiny}}
}

// configMapBytes is how many bytes of CRLs fit into a ConfigMap as PEM.
const configMapBytes = 730 << 10

func exceedsConfigMap(crls [][]byte) bool {
	size := collect.Sum(crls, func(der []byte) int { return len(der) })
	return size > configMapBytes
}

// forConfigMap replaces this CA's CRLs with the small ones if the set would not fit, so that one large revocation does
// not take all others from Istio's proxies.
func forConfigMap(all siblings.Lists, own *revocation.Lists) siblings.Lists {
	if !exceedsConfigMap(all.CRLs) {
		return all
	}
	all.CRLs = slices.Clone(all.CRLs)
	for i, small := range own.SmallCRLs {
		if at := slices.IndexFunc(all.CRLs, func(der []byte) bool { return bytes.Equal(der, own.CRLs[i]) }); at >= 0 {
			all.CRLs[at] = small
		}
	}
	return all
}

// sizeWarnings says what the CRLs cost with a revocation of count certificates, and if it would not fit on them.
func sizeWarnings(c *Config, s *revocation.State, count uint64, dryRun bool) []string {
	entries := uint64(s.Entries)
	limit := uint64(s.Limit)
	if dryRun { // assuming that the other replicas have issued as many
		entries += count * uint64(max(1, len(c.Authority.Document().Live())))
	}
	out := massWarnings(min(entries, limit))
	if len(c.Clusters) > 0 {
		out = append(out, volumeWarnings(entries)...)
	}
	if dryRun && entries > limit {
		out = append(out, fmt.Sprintf("about %d certificates would be revoked in all, and the CRLs hold %d. The "+
			"largest revocations would be stored and block renewal, but be listed only in part", entries, limit))
	}
	return out
}

// massWarnings says what it costs if the CRLs list a number of certificates.
func massWarnings(entries uint64) []string {
	if entries <= revocation.MaxEntries {
		return nil
	}
	const bytesPerEntry, bytesPerContext = 370, 56 // measured with Envoy 1.40
	return []string{fmt.Sprintf("CRLs of %d certificates cost each Envoy about %d MiB of memory, plus %d MiB for "+
		"each TLS context, or five times that in Envoy 1.36, until the certificates expire. If Chancery has the root "+
		"key, replacing the root with `%s` costs none",
		entries, entries*bytesPerEntry>>20, entries*bytesPerContext>>20, advice.StolenRoot)}
}

// volumeWarnings warns if the CSI driver lacks the memory to give CRLs of this size to a full node of 250 pods. It says
// how many volumes fit.
func volumeWarnings(entries uint64) []string {
	const bytesPerEntry, maxPods = 53, 250 // with a reason
	size := int64(min(entries, revocation.MaxEntries) * bytesPerEntry)
	if size <= volumes.CRLLimit(volumes.DefaultMemory, maxPods, maxPods) {
		return nil
	}
	fit := sort.Search(maxPods, func(n int) bool { return size > volumes.CRLLimit(volumes.DefaultMemory, n+1, n+1) })
	return []string{fmt.Sprintf("with %d certificates revoked, the CSI driver's default memory limit has room for "+
		"crl.pem in about %d volumes. On a node with more, crl.pem lists only some of those certificates, and "+
		"`chancery status` reports crl.shortened", entries, fit)}
}

// shortReaders describes who gets only a part of the entries.
func shortReaders(s *revocation.State, crls *siblings.Selection) (out []string) {
	const effect = ", so the largest revocations are incomplete for them"
	if s.Entries > revocation.MaxEntries {
		out = append(out, fmt.Sprintf("Workload API clients and sibling CAs get only %d "+
			"certificates%s", revocation.MaxEntries, effect))
	}
	if exceedsConfigMap(crls.CRLs) {
		out = append(out, "Istio's proxies get only the certificates that fit into a ConfigMap"+effect)
	}
	return out
}
