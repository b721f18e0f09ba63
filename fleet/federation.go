package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
)

// This file passes the parent's federated bundles to the clusters. It also tells the parent's admin about the federated
// peers that the clusters have configured themselves.

// maxNamed is how many clusters or IDs one sentence names.
const maxNamed = 5

// federatedBundle is a bundle in the parent's state.
type federatedBundle struct {
	Domain string `json:"domain"`
	Bundle []byte `json:"bundle"`
}

// federatedOf returns the bundles that the clusters inherit, sorted by trust domain.
func federatedOf(d *document.Document, s *document.DomainState) (all []federatedBundle) {
	if s.Fleet.Federation != document.Shared {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(d.Federated)) {
		all = append(all, federatedBundle{name, d.Federated[name].Bundle})
	}
	return all
}

// inherit passes the federated bundles of a verified state to the federation controller. st is nil when this replica
// stops being the leader.
func (f *Follower) inherit(st *state) {
	var in *federation.Inheritance
	if st != nil {
		in = &federation.Inheritance{Pin: f.config.Pin, Bundles: map[string][]byte{}}
		for _, b := range st.Federated[:min(len(st.Federated), document.MaxDomains)] {
			in.Bundles[b.Domain] = b.Bundle
		}
	}
	f.config.Federation.Inherit(in)
}

// RotationNotes returns advice for a root rotation. It names the clusters' own federated peers that need an import of
// the new bundle. Normally those are the peers of clusters without a bundle endpoint. With urgent it names all, because
// the rotation may finish before their next fetch. A forgotten cluster's peers still trust the root, so they are
// included.
func (s *Monitor) RotationNotes(urgent bool) (notes []string) {
	state := s.authority.Document().Of(s.domain)
	now := time.Now()
	clustersOf := map[string][]string{}
	var unknown []string
	for i := range state.Downstream {
		x := &state.Downstream[i]
		if !x.Inventory.Reported && now.Before(x.Until) {
			unknown = append(unknown, state.Downstream.Name(x))
		}
		if urgent || !x.Inventory.Endpoint {
			for peer := range strings.FieldsSeq(x.Inventory.Peers) {
				clustersOf[peer] = append(clustersOf[peer], state.Downstream.Name(x))
			}
		}
	}
	var peers []string
	for _, peer := range slices.Sorted(maps.Keys(clustersOf)) {
		peers = append(peers, fmt.Sprintf("%s (of %s)", peer, text.List(clustersOf[peer], maxNamed)))
	}
	if len(peers) > 0 {
		notes = append(notes, fmt.Sprintf("clusters have federated peers of their own, which keep trusting the old root "+
			"until they fetch or import the new bundle: %s. In distribute and again in retire, give each that does not "+
			"fetch it in time the output of `chancery trust export` in that cluster, for `chancery trust import`",
			strings.Join(peers, ", ")))
	}
	if urgent && len(unknown) > 0 {
		notes = append(notes, fmt.Sprintf("the federated peers of these clusters are unknown, and may need an import: "+
			"%s. `chancery trust list` shows them there", text.List(unknown, maxNamed)))
	}
	return notes
}
