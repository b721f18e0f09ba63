package sds

import (
	"context"
	"fmt"

	"github.com/chancery-project/chancery/internal/api/delivery"
	"github.com/chancery-project/chancery/trust"
)

// shortestStep is the last step of trust.CRLs.Shorter.
const shortestStep = 2

// crlVersion identifies the CRLs for files. It changes if their shorter versions arrive later, from another server.
func crlVersion(c *trust.CRLs) string {
	_, omitted := c.Shorter(shortestStep)
	return SecretVersion("crls", append(appendCRLs(c.RootCRLs(), c), fmt.Append(nil, omitted))...)
}

// FetchCRLs implements delivery.DeliveryServer.
func (s *deliveryService) FetchCRLs(
	ctx context.Context, r *delivery.FetchCRLsRequest,
) (*delivery.FetchCRLsResponse, error) {
	a := s.streamOf(ctx, r.GetReceipt())
	if a == nil {
		return nil, errReceipt
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.receipt != r.GetReceipt() || !a.sharedCRLs {
		return nil, errReceipt
	}
	_, mostOmitted := a.crls.Shorter(shortestStep)
	for step, longer := 0, int64(0); ; step++ {
		ders, omitted := a.crls.Shorter(step)
		out := &delivery.FetchCRLsResponse{
			Crls: append(ders, a.crls.RootCRLs()...), Omitted: int64(omitted), LongerBytes: longer,
			Shortest: omitted == mostOmitted,
		}
		if out.Shortest || out.Size() <= r.GetMaxBytes() {
			return out, nil
		}
		longer = out.Size()
	}
}
