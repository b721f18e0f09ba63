package replica

import (
	"log/slog"

	"github.com/chancery-project/chancery/ca/document"
)

// Check returns the error with which Open would refuse a stored document because of this replica's high-water mark or
// name. It writes nothing. Domain must be the name of the document's lineage.
func (c Config) Check(doc *document.Document, data []byte) error {
	c.Logger = slog.New(slog.DiscardHandler)
	if err := (&markKeeper{config: &c}).check(doc, data); err != nil {
		return err
	}
	return doc.CheckRegister(c.Name, c.Issuance)
}
