package agent

import (
	"strings"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds"
)

// NotEnforcing describes the connected clients that do not enforce CRLs, and why.
func NotEnforcing(streams []sds.StreamStatus) []string {
	type process struct {
		pid  int32
		node string
	}
	// served: the process gets an SVID from this agent. validates: it also gets its roots here.
	type state struct{ served, validates bool }
	toAll := 0
	workloadStreams := 0
	proxies := map[process]state{} // across all its streams: Envoy opens one per secret
	for _, st := range streams {
		if st.API == sds.APIX509SVID || st.API == sds.APIX509Bundles {
			workloadStreams++
			continue
		}
		by := process{st.Peer.PID, st.Node}
		p := proxies[by]
		for _, r := range st.Resources {
			switch {
			case r.Unknown: // the agent serves nothing under this name
			case r.AllBundles():
				toAll++
				p.validates = true // so that otherRoots does not count it again
			case carriesCRLs(r.Name):
				p.validates = true
			case r.Name == sds.NameDefault || strings.HasPrefix(r.Name, "spiffe://"):
				p.served = true
			}
		}
		proxies[by] = p
	}
	otherRoots := 0
	for _, p := range proxies {
		if p.served && !p.validates {
			otherRoots++
		}
	}
	var out []string
	for _, is := range []struct {
		n          int
		noun, rest string
	}{
		{toAll, "subscription", " to ALL: Envoy's SPIFFE validator ignores CRLs"},
		{otherRoots, "proxy", " with an SVID from this agent and roots from another source: CRLs come only with roots"},
		{workloadStreams, "Workload API stream", ": the client may ignore the CRLs that it receives, as go-spiffe does"},
	} {
		if is.n > 0 {
			out = append(out, text.Count(is.n, is.noun)+is.rest)
		}
	}
	return out
}

// shortCRLs reports the volumes for whose CRLs the CSI driver has no room.
func shortCRLs(streams []sds.StreamStatus) []string {
	short := collect.Filter(streams, func(st sds.StreamStatus) bool { return st.ShortCRLs != "" })
	if len(short) == 0 {
		return nil
	}
	subject := syncwire.NoticeShortCRLs + text.Count(len(short), "volume")
	return []string{syncwire.NoticeFallback + subject + " " + short[0].ShortCRLs}
}

// carriesCRLs reports whether SDS resources of this name are validation contexts that have CRLs.
func carriesCRLs(name string) bool {
	domain, isID := strings.CutPrefix(name, "spiffe://")
	isTrustDomain := isID && !strings.Contains(domain, "/")
	return name == sds.NameRoots || strings.HasPrefix(name, sds.PrefixService) || isTrustDomain
}
