package document

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// This file has what a parent CA stores about the downstream servers that follow it.

// DownstreamServer is the parent's record of a downstream server that follows it.
type DownstreamServer struct {
	Cluster string `json:"cluster"` // the name of its cluster in the parent's config
	Account string `json:"account"` // NAMESPACE/NAME of its service account
	// Until is when its last issuer expires, or somewhat later. Gates wait for it until then.
	Until   time.Time `json:"until,omitzero"`
	Contact time.Time `json:"contact,omitzero"` // its last stored report; an unchanged one is stored less often
	// Forgotten is when an admin declared it gone. It is then refused, and no gate waits for it.
	Forgotten time.Time `json:"forgotten,omitzero"`
	Report    *Report   `json:"report,omitempty"`
	// Join is set if an admin has added the cluster. Cluster is then not in the config, and Account is JoinedAccount.
	Join *DownstreamJoin `json:"join,omitempty"`
	// JWTKeys is an admin's choice for this server; see SharesJWTKeys.
	JWTKeys Sharing `json:"jwtKeys,omitempty"`
	// Inventory has its peers and machines.
	Inventory Inventory `json:"inventory,omitzero"`

	CRLs    []IssuerCRL `json:"crls,omitempty"`    // of its issuers
	Changed uint64      `json:"changed,omitempty"` // the document version that last changed CRLs
	Refused string      `json:"refused,omitempty"` // why an entry of CRLs is outdated or missing

	JWT ClusterJWT `json:"jwt,omitzero"`
}

// Counts reports whether gates must still wait for the server: it may have valid leaves, and no admin has forgotten it.
func (x *DownstreamServer) Counts(at time.Time) bool {
	return x.Forgotten.IsZero() && at.Before(x.Until)
}

// Applied returns the last Revision that the server has confirmed.
func (x *DownstreamServer) Applied() uint64 {
	if x.Report == nil {
		return 0
	}
	return x.Report.Applied
}

// SilentAfter is the age of DownstreamServer.Contact beyond which a server is considered silent.
const SilentAfter = 10 * time.Minute

// NeedsCRLs reports whether a new issuer waits until the server has its CRL. Proxies get CRLs only while something is
// revoked, so a silent server delays no renewal at other times.
func (x *DownstreamServer) NeedsCRLs(revoking bool, now time.Time) bool {
	return x.Counts(now) && (revoking || now.Sub(x.Contact) <= SilentAfter)
}

// IssuerCRL is the newest known CRL of another CA's issuer.
type IssuerCRL struct {
	Issuer  string    `json:"issuer"` // ID
	Root    string    `json:"root"`   // ID
	Chain   [][]byte  `json:"chain"`  // DER, the issuer first
	CRL     []byte    `json:"crl"`
	Entries int       `json:"entries,omitempty"`
	Next    time.Time `json:"next"`  // the CRL's nextUpdate
	Until   time.Time `json:"until"` // the issuer's expiry
	// Added is the parent's document version that first had the issuer, or 0 once its CA has discarded it.
	Added uint64 `json:"added,omitempty"`
}

// Supersedes reports whether the CRL has a higher number than another of the same issuer.
func (c IssuerCRL) Supersedes(last IssuerCRL) bool {
	if bytes.Equal(c.CRL, last.CRL) {
		return false
	}
	a, errA := x509.ParseRevocationList(c.CRL)
	b, errB := x509.ParseRevocationList(last.CRL)
	switch {
	case errA != nil || a.Number == nil:
		return false
	case errB != nil || b.Number == nil:
		return true
	}
	return a.Number.Cmp(b.Number) > 0
}

// DownstreamServers are the records of the servers that follow a CA.
type DownstreamServers []DownstreamServer

// Get returns the record of a downstream server, or nil.
func (all DownstreamServers) Get(cluster, account string) *DownstreamServer {
	return collect.FindPointer(all, func(x *DownstreamServer) bool {
		return x.Cluster == cluster && x.Account == account
	})
}

// Name returns the name of a downstream server: its cluster's, with its account if that cluster has several.
func (all DownstreamServers) Name(x *DownstreamServer) string {
	for i := range all {
		if o := &all[i]; o.Cluster == x.Cluster && o.Account != x.Account {
			return x.Cluster + "/" + x.Account
		}
	}
	return x.Cluster
}

// TaintJWTKeys withdraws the keys of all clusters for good. It does not wait for their reports, because the
// stolen cluster may never send one.
func (all DownstreamServers) TaintJWTKeys() {
	for i := range all {
		for keys, j := all[i].JWT.Keys, 0; j < len(keys); j++ {
			keys[j].Tainted = true
		}
	}
}

// unshare turns a shallow copy into a deep one.
func (x *DownstreamServer) unshare() {
	x.Report = clone(x.Report)
	x.Join = clone(x.Join)
	x.CRLs = cloneCRLs(x.CRLs)
	x.JWT.Keys = slices.Clone(x.JWT.Keys)
	if x.Report != nil {
		x.Report.unshare()
	}
}

func cloneCRLs(all []IssuerCRL) []IssuerCRL {
	all = slices.Clone(all)
	for i := range all {
		all[i].Chain = slices.Clone(all[i].Chain)
	}
	return all
}
