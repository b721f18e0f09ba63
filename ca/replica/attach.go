package replica

import (
	"context"
	"fmt"

	"github.com/chancery-project/chancery/ca/document"
)

// AttachLog records Issuance as the new log of a replica that has none in the document. The log must have the replica's
// log ID.
func (c Config) AttachLog(ctx context.Context) error {
	name := c.Name
	have := c.Issuance
	return c.change(ctx, func(next *document.Document) error {
		own := next.Own(name, "")
		switch {
		case own == nil:
			return fmt.Errorf("the authority document lists no replica %s", name)
		case own.Key != "":
			if err := own.Check(have); err != nil {
				return err
			}
			return ErrUnchanged
		case have.ID != own.ID:
			return fmt.Errorf(
				"the issuance log %s does not belong to this authority, whose log ID is %d: set issuanceLog to "+
					"another directory", have.Key, own.ID)
		}
		own.Key = have.Key
		return nil
	})
}
