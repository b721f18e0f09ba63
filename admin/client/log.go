package client

import (
	"context"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
)

// SearchLog calls each for the matching entries of one replica's issuance log, in order.
func SearchLog(ctx context.Context, c *Conn, q *adminv1.SearchLogRequest, each func(verify.Found) error) error {
	stream, err := adminv1.NewOperatorClient(c).SearchLog(ctx, q)
	if err != nil {
		return err
	}
	for {
		found, err := stream.Recv()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		entry, err := issuelog.DecodeEntry(found.GetEntry())
		if err != nil {
			return fmt.Errorf("entry %d: %w", found.GetIndex(), err)
		}
		if err := each(verify.Found{Index: found.GetIndex(), Raw: found.GetEntry(), Entry: entry}); err != nil {
			return err
		}
	}
}
