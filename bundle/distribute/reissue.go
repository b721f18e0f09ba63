package distribute

import (
	"cmp"
	"encoding/hex"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
)

// safeReissueRate is a number of SVIDs per second that a small server can replace.
const safeReissueRate = 600

// reissuePace decides how fast agents are asked to replace their SVIDs.
type reissuePace struct {
	config *Config
	svids  func() int // estimates how many SVIDs the connected agents hold
}

// request returns the message that tells agents to replace the SVIDs of the given issuers, or nil if there are none.
// portion is nil, unless only some identities must do so.
func (r reissuePace) request(leave []string, portion *document.Portion) *chanceryv1.Reissue {
	var ids [][]byte
	for _, id := range leave {
		if raw, err := hex.DecodeString(id); err == nil {
			ids = append(ids, raw)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	m := &chanceryv1.Reissue{Issuers: ids, Within: durationpb.New(r.duration())}
	if portion != nil {
		m.Partial = true
		m.Share = uint32(portion.Share)
		m.Namespaces = portion.Namespaces
	}
	return m
}

// limit returns the most SVIDs per second that agents are asked to replace.
func (r reissuePace) limit() float64 {
	limit := math.Inf(1)
	if i, err := r.config.Authority.Signing.Issuer(); err == nil && !i.SignsInProcess() {
		limit = safeReissueRate
	}
	return min(cmp.Or(float64(r.config.ReissueRate), limit), r.signRate())
}

// signRate returns the signatures per second that the key store allows, or has achieved while it was throttled.
func (r reissuePace) signRate() float64 {
	if r.config.KeyStores == nil {
		return math.Inf(1)
	}
	return r.config.KeyStores.SignRate()
}

// duration returns how long this server gives its agents to replace all their SVIDs. A higher limit does not shorten
// it, because the server may not reach that rate.
func (r reissuePace) duration() time.Duration {
	rate := min(cmp.Or(float64(r.config.ReissueRate), safeReissueRate), safeReissueRate, r.signRate())
	return max(time.Second, time.Duration(float64(r.svids())*float64(time.Second)/rate))
}

// hurriedPortion returns the part of the identities that a rotation in the phase issue moves to the new issuer, if
// their SVIDs must be replaced before their renewal is due. Otherwise it returns nil.
func hurriedPortion(state *document.DomainState) *document.Portion {
	if state == nil || state.Rotation == nil || state.Rotation.Phase != document.PhaseIssue || len(state.Hurried()) == 0 {
		return nil
	}
	p, _ := state.Rotation.Portion()
	return &p
}
