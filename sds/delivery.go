package sds

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
)

// deliveryService is Chancery's extension of the Workload API, for writers of files and the CSI driver.
type deliveryService struct {
	delivery.UnimplementedDeliveryServer
	receipts  *receipts
	volumes   *VolumeReports
	consumers *consumers.Table // may be nil
}

// receipts finds the stream whose latest response has a receipt. It is safe for concurrent use.
type receipts struct {
	streams sync.Map // *acknowledgments, by receipt
}

// streamOf returns the caller's stream with a receipt, or nil. The caller was attested when it opened that stream.
func (r *receipts) streamOf(ctx context.Context, receipt string) *acknowledgments {
	found, _ := r.streams.Load(receipt)
	a, known := found.(*acknowledgments)
	if p, ok := socket.PeerOf(ctx); !known || !ok || consumers.ProcessOf(p) != consumers.ProcessOf(a.sub.peer) {
		return nil
	}
	return a
}

var errReceipt = status.Error(codes.NotFound, "the receipt is not that of the caller's latest response")

// Acknowledge records a client's ACK or NACK of its latest response.
func (s *deliveryService) Acknowledge(
	ctx context.Context, r *delivery.AcknowledgeRequest,
) (*delivery.AcknowledgeResponse, error) {
	if a := s.receipts.streamOf(ctx, r.GetReceipt()); a == nil || !a.answer(ctx, r) {
		return nil, errReceipt
	}
	return &delivery.AcknowledgeResponse{}, nil
}

// Reloading records that the caller has written its files and is reloading its program. It needs no receipt, because it
// affects only the caller's own streams.
func (s *deliveryService) Reloading(
	ctx context.Context, r *delivery.ReloadingRequest,
) (*delivery.ReloadingResponse, error) {
	if p, ok := socket.PeerOf(ctx); ok && s.consumers != nil {
		s.consumers.Reloading(consumers.ProcessOf(p), time.Duration(r.GetTimeoutSeconds())*time.Second)
	}
	return &delivery.ReloadingResponse{}, nil
}

// Goodbye records that the caller stops on purpose. Like Reloading, it affects only the caller.
func (s *deliveryService) Goodbye(ctx context.Context, _ *delivery.GoodbyeRequest) (*delivery.GoodbyeResponse, error) {
	if p, ok := socket.PeerOf(ctx); ok && s.consumers != nil {
		s.consumers.Goodbye(consumers.ProcessOf(p))
	}
	return &delivery.GoodbyeResponse{}, nil
}
