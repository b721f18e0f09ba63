package document

import (
	"github.com/chancery-project/chancery/trust"
)

// ServerPin returns the CA pin, with which clients require every server to be endorsed by the bundle key.
func (d *Document) ServerPin(td trust.Domain) string { return d.OrEmpty(td).BundleKey.Pin() }
