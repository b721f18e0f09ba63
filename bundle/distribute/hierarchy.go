package distribute

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Hierarchy gives package fleet this CA's CRLs, for its parent and its downstream servers.
type Hierarchy struct {
	config   *Config
	source   *BundleSource
	manager  *revocation.Manager
	sender   *sender
	hub      *hub.Hub
	delivery *delivery
	sidecars *sidecarCRLs
	cutOff   *atomic.Pointer[func() bool] // shared with Istio
}

// Signer returns the signer of the bundle key, or why it cannot sign.
func (h Hierarchy) Signer() (*trust.BundleSigner, error) { return h.source.Signer() }

// Settle brings this replica's CRLs up to date, and gives its agents a moment to acknowledge them.
func (h Hierarchy) Settle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if len(h.manager.State().Revocations) > 0 { // other replicas may have just reported their matches
		_ = h.manager.Refresh(context.WithoutCancel(ctx)) // Unenforced reports a failure
	}
	h.hub.Wait(ctx)
}

// Unenforced says why this CA's CRLs may lack revoked certificates, or "". It begins with heldAtCluster while they must
// not turn on the CRLs of the fleet.
func (h Hierarchy) Unenforced() string {
	held := ""
	if state := h.config.state(); parentHolds(state) && !listsUnheld(state, h.Shared().Own()) {
		held = heldAtCluster
	}
	s := h.manager.State()
	if len(s.Revocations) == 0 {
		return held
	}
	all := slices.Concat(s.Off, s.Stale, s.MissingLogs)
	if s.Err != nil {
		all = append(all, s.Err.Error())
	}
	// An issuer that has expired by this clock gets no CRL, but the other clusters may still accept its certificates.
	a := h.config.Authority
	if _, err := a.Signing.Issuer(); err != nil && a.Clock().Doubt().Ahead > 0 {
		all = append(all, "its issuer is unusable, and "+a.Clock().Doubt().Why)
	}
	return strings.TrimSpace(held + " " + strings.Join(all, "; "))
}

// Follows sets the function that reports whether the other clusters may have new issuers that this CA has not heard of.
func (h Hierarchy) Follows(cutOff func() bool) { h.cutOff.Store(&cutOff) }

// LoadingCRLs reports whether Istio's sidecars or an absent agent may lack the CRL of a known issuer.
func (h Hierarchy) LoadingCRLs() bool {
	return h.sidecars.loading() || (!mayLeaveAgentsBehind(h.config.state()) && h.delivery.agentLacksCRL())
}

// Shared returns the current snapshot.
func (h Hierarchy) Shared() Shared { return h.sender.shared() }

// CheckHasSiblings returns an error until every live replica passes on the CRLs of siblings. One that does not, such as
// one with an earlier config, would make its proxies reject their workloads once the parent's revocations arrive.
func (h Hierarchy) CheckHasSiblings() error {
	if !h.Shared().Ready() {
		return errors.New("its CRLs are not signed yet")
	}
	selection := h.sender.selection()
	records := h.config.StatusRecords.All()
	for _, l := range selection.Lost {
		if !l.Expired {
			return fmt.Errorf("sibling %s has no usable CRLs: %s", l.Name, l.Why)
		}
	}
	if selection.Evidence() == "" {
		return nil
	}
	for _, l := range h.config.Authority.Document().Live() {
		has := func(n statusrecord.Record) bool { return n.Replica == l.Replica && n.Evidence.SiblingCRLs != "" }
		if !slices.ContainsFunc(records, has) {
			return fmt.Errorf("replica %s has not distributed the CRLs of siblings; it needs the same `siblings`", l.Replica)
		}
	}
	return nil
}
