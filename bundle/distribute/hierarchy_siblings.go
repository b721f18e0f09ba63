package distribute

import (
	"errors"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/statusrecord"
)

// CheckHasSiblings returns an error until every live replica passes on the CRLs of siblings. One that does not, such as
// one with an earlier config, would make its proxies reject their workloads once the parent's revocations arrive.
func (h Hierarchy) CheckHasSiblings() error {
	d := h.d
	if !h.Shared().Ready() {
		return errors.New("its CRLs are not signed yet")
	}
	selection := d.selection()
	records := d.config.StatusRecords.All()
	for _, l := range selection.Lost {
		if !l.Expired {
			return fmt.Errorf("sibling %s has no usable CRLs: %s", l.Name, l.Why)
		}
	}
	if selection.Evidence() == "" {
		return nil
	}
	for _, l := range d.config.Authority.Document().Live() {
		has := func(n statusrecord.Record) bool { return n.Replica == l.Replica && n.Evidence.SiblingCRLs != "" }
		if !slices.ContainsFunc(records, has) {
			return fmt.Errorf("replica %s has not distributed the CRLs of siblings; it needs the same `siblings`", l.Replica)
		}
	}
	return nil
}
