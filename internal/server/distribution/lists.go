package distribution

import "github.com/chancery-project/chancery/trust"

// CRLBundle returns the bundle for which CRLs were last published, or nil before the first time.
func (d Desk) CRLBundle() *trust.Bundle {
	d.told.mu.Lock()
	defer d.told.mu.Unlock()
	if d.told.lists == nil {
		return nil
	}
	return d.told.lists.Bundle
}
