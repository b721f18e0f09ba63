package distribute

import (
	"slices"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
)

// Shared is a snapshot of the CRLs that this CA shares. Snapshots with the same content compare as equal.
type Shared struct {
	lists     *revocation.Lists // nil before the first
	selection *siblings.Selection
}

// Ready reports whether CRLs have been published. OwnAndSiblings and Withheld require that.
func (s Shared) Ready() bool { return s.lists != nil && s.selection != nil }

// Own returns this CA's CRLs, in the size that fits into other CAs' documents.
func (s Shared) Own() siblings.Lists {
	if s.lists == nil {
		return siblings.Lists{}
	} else if len(s.lists.SmallCRLs) > 0 {
		return siblings.Lists{CRLs: s.lists.SmallCRLs, Issuers: s.lists.Issuers}
	}
	return siblings.Lists{CRLs: s.lists.CRLs, Issuers: s.lists.Issuers}
}

// OwnAndSiblings is Own with the CRLs of the declared siblings. known has the CRLs of the hierarchy, which are left
// out.
func (s Shared) OwnAndSiblings(known []document.IssuerCRL) siblings.Lists {
	own := s.Own()
	skip := collect.Set(slices.Concat(s.lists.CRLs, s.lists.Issuers), func(der []byte) string { return string(der) })
	for _, c := range known {
		skip[string(c.CRL)] = true
		skip[string(c.Chain[0])] = true
	}
	others := func(all [][]byte) [][]byte {
		return slices.DeleteFunc(slices.Clone(all), func(der []byte) bool { return skip[string(der)] })
	}
	return siblings.Lists{
		CRLs:    slices.Concat(own.CRLs, others(s.selection.ForClusters().CRLs)),
		Issuers: slices.Concat(own.Issuers, others(s.selection.ForClusters().Issuers)),
	}
}

// Withheld says why some CA under the roots has no CRLs, or may have none, so that no proxy may have any.
func (s Shared) Withheld() []string {
	if len(s.lists.CRLs) == 0 {
		return []string{"the parent has no CRLs; see `chancery status` there"}
	}
	if s.selection.Holds() {
		return []string{undeclaredAtParent}
	}
	return slices.Concat(s.selection.Disabled, s.selection.Missing)
}

// RootCRLs returns the CRLs of the roots.
func (s Shared) RootCRLs() [][]byte { return s.selection.RootCRLs }

// Gaps says why the sidecars of downstream servers might reject healthy peers if they had the shared CRLs.
func (s Shared) Gaps() []string {
	if s.selection.Siblings {
		return []string{"siblings are declared, whose new issuers do not wait for downstream servers"}
	}
	return s.selection.Gaps
}
