package replica

import (
	"cmp"
	"context"
	"fmt"

	"github.com/chancery-project/chancery/ca/document"
)

// AttachLog records Issuance as the new log of a replica that has none in the document. The log must have the replica's
// log ID.
func (c Config) AttachLog(ctx context.Context) error {
	have := c.Issuance
	return c.change(ctx, func(next *document.Document) error {
		own := next.Own(c.Name, "")
		switch {
		case own == nil:
			return fmt.Errorf("the authority document lists no replica %s", c.Name)
		case own.Key != "":
			return cmp.Or(own.Check(have), ErrUnchanged)
		case have.ID != own.ID:
			return fmt.Errorf(
				"the issuance log %s does not belong to this authority, whose log ID is %d: set issuanceLog to "+
					"another directory", have.Key, own.ID)
		}
		own.Key = have.Key
		return nil
	})
}
