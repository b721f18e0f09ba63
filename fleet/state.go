package fleet

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file builds and signs the state that the parent sends. All downstream servers get the same one. A revision is
// the document version of the last change that the clusters must apply.

// state is the payload of FollowResponse.
type state struct {
	document.Parent
	Revocations []document.Revocation `json:"revocations,omitempty"`
	Federated   []federatedBundle     `json:"federated,omitempty"`

	keys    endorsement.Trust   // the pinned keys with which a downstream server has verified the state
	history endorsement.History // the key history that came with the state; not verified
}

// rebuildEvery bounds how late the state reflects the passing of time.
const rebuildEvery = 30 * time.Second

// maxGaps limits Parent.Gaps, which every cluster stores.
const maxGaps = 3

// signedState is a state with what it was made from.
type signedState struct {
	inputs    inputs
	made      time.Time
	content   [sha256.Size]byte // its hash without the version, so that storing a report sends nothing
	responses *responses
}

// inputs are what a state is built from. The state is built again when they change.
type inputs struct {
	doc         *document.Document
	crls        distribute.Shared
	own, lowest uint64 // the revisions that this replica, and all live ones, have acknowledged
	loading     bool   // Istio's sidecars or an absent agent in the parent's cluster may lack a CRL
}

// stateSigner builds and signs the state, once for all streams. It is safe for concurrent use.
type stateSigner struct {
	env Env

	building notify.Mutex
	signed   *signedState // the state that was last built; guarded by building
}

// current returns the signed state. It builds a new one if the inputs have changed, or after rebuildEvery.
func (s *stateSigner) current(now time.Time) (*signedState, error) {
	s.building.Lock()
	defer s.building.Unlock()
	signer, err := s.env.Distribution.Signer()
	if err != nil {
		return nil, err
	}
	in := inputs{doc: s.env.Authority.Document(), own: s.env.StatusRecords.Mine().Acknowledged}
	stored := in.doc.Of(s.env.Domain)
	in.crls = s.env.Distribution.Shared()
	in.own = min(in.own, stored.Revision()) // the CRLs are at least as new
	if !in.crls.Ready() {
		return nil, errors.New("its CRLs are not signed yet")
	}
	in.lowest = in.own
	in.loading = s.env.Distribution.LoadingCRLs()
	for _, n := range s.env.StatusRecords.Others() {
		if slices.ContainsFunc(in.doc.Live(), func(l document.LogState) bool { return l.Replica == n.Replica }) {
			in.lowest = min(in.lowest, n.Acknowledged)
		}
	}
	if s.signed != nil && s.signed.inputs == in && now.Sub(s.signed.made) < rebuildEvery {
		return s.signed, nil
	}
	st, err := stateOf(in, s.env.Domain, now)
	if err == nil {
		err = s.env.JWT.Distribute(&st.Parent, stored, in.lowest, now)
	}
	if err != nil {
		return nil, err
	}
	st.Pins = s.env.pins(stored)
	payload, err := json.Marshal(st)
	if err != nil {
		return nil, err
	}
	signature := signer.SignParentState(payload)
	history := stored.KeyHistory
	if err := signer.Err(signature); err != nil {
		return nil, err
	}
	if !bytes.Equal(signer.Public(), stored.PublicBundleKey()) {
		return nil, errors.New("its bundle key is changing")
	}
	st.Version = 0
	content, _ := json.Marshal(st) // it was encoded without an error above
	content = append(content, history...)
	s.signed = &signedState{in, now, sha256.Sum256(content), newResponses(&adminv1.FollowResponse{
		State: payload, Signature: signature, Key: signer.Public(), KeyHistory: history, Protocol: syncwire.Protocol,
	})}
	return s.signed, nil
}

// stateOf builds the state from its inputs. The caller adds the JWT keys and the pins.
func stateOf(in inputs, td trust.Domain, now time.Time) (*state, error) {
	p, err := phases.ParentOf(in.doc, td)
	if err != nil {
		return nil, err
	}
	bundle, err := in.doc.Bundle(td)
	if err != nil {
		return nil, err
	}
	s := in.doc.Of(td)
	out := &state{Parent: *p, Federated: federatedOf(in.doc, s)}
	// This replica has signed the CRLs of the versions that it has acknowledged.
	out.Revision = in.own
	out.Withheld = in.crls.Withheld()
	listed := func(root string) bool { return p.Root(root) != nil }
	known := s.Hierarchy().CRLs()
	own := in.crls.OwnAndSiblings(known)
	issuers := parseIssuers(own.Issuers)
	for _, der := range own.CRLs {
		if crl, _, err := describe(der, issuers, bundle, now); err == nil {
			out.CRLs = append(out.CRLs, crl)
		}
	}
	out.CRLs, _ = merge(nil, append(out.CRLs, known...), listed, now, nil)
	for _, der := range in.crls.RootCRLs() {
		if crl, _, err := describe(der, bundle.All(), bundle, now); err == nil {
			crl.Chain = nil
			crl.Until = crl.Next
			out.RootCRLs = append(out.RootCRLs, crl)
		}
	}
	gaps := in.crls.Gaps()
	out.Gaps = gaps[:min(len(gaps), maxGaps)]
	if in.loading { // no CRL is known to have arrived everywhere in this cluster
		in.lowest = 0
	}
	out.Pending = pending(s, in.lowest, now)
	for _, r := range s.Revocations {
		// A revocation of a node is not passed on, because each CA has its own names for clusters and nodes.
		if r.Node == "" && (r.Until == nil || now.Before(*r.Until)) {
			out.Revocations = append(out.Revocations, r)
		}
	}
	return out, nil
}

// pending lists the issuers of downstream servers whose CRL a replica of the parent, or another cluster, may still
// lack. replicas is the revision that all of the parent's replicas have acknowledged. A cluster that reports
// LoadingCRLs may lack any CRL, because it has sidecars that are still loading CRLs, or absent agents.
func pending(s *document.DomainState, replicas uint64, now time.Time) (ids []string) {
	everywhere := uint64(math.MaxUint64) // the revision that all clusters have applied
	revoking := s.Revoking(now)
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.NeedsCRLs(revoking, now) {
			everywhere = min(everywhere, x.Applied())
			if x.Report != nil && x.Report.LoadingCRLs {
				everywhere = 0
			}
		}
	}
	for i := range s.Downstream {
		for _, c := range s.Downstream[i].CRLs {
			if c.Added > min(everywhere, replicas) {
				ids = append(ids, c.Issuer)
			}
		}
	}
	return ids
}

// open verifies a response with the pinned key, and parses it.
func open(resp *adminv1.FollowResponse, keys endorsement.Trust) (*state, error) {
	if err := trust.VerifyParentState(resp.GetState(), resp.GetSignature(), resp.GetKey(), keys.Pin); err != nil {
		return nil, err
	}
	st := &state{keys: keys}
	st.history, _ = endorsement.ParseHistory(resp.GetKeyHistory()) // on an error, it returns the statements before it
	if err := json.Unmarshal(resp.GetState(), st); err != nil {
		return nil, fmt.Errorf("reading the parent's state: %w", err)
	}
	return st, nil
}
