package operator

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/collect"
)

// disorder is how far the time of an entry may be from those of its neighbors, as after a clock correction.
const disorder = time.Hour

var errNoLog = errors.New("issuanceLog is not set in the server's config")

func (s *Service) openLog() (*verify.Reader, error) {
	if s.config.LogDir == "" {
		return nil, errNoLog
	}
	return verify.OpenReader(s.config.LogDir, s.config.LogKey)
}

// anySerial returns a filter for verify.Query.Keep that matches the entries of the given serials.
func anySerial(serials []string) func(entry []byte) bool {
	wanted := collect.Set(serials, func(serial string) string { return serial })
	mark := []byte(`"serial":"`)
	quote := []byte(`"`)
	return func(entry []byte) bool {
		_, rest, found := bytes.Cut(entry, mark)
		serial, _, closed := bytes.Cut(rest, quote)
		return found && closed && wanted[string(serial)]
	}
}

// Search calls each for the entries of a log that match a request.
func Search(
	ctx context.Context, r *verify.Reader, req *adminv1.SearchLogRequest, each func(verify.Found) error,
) error {
	q := verify.Query{SPIFFEID: req.GetSpiffeId()}
	// The query can name one serial if it names no ID. Otherwise a filter selects the serials.
	if serials := req.GetSerials(); len(serials) == 1 && q.SPIFFEID == "" {
		q.Serial = serials[0]
	} else if len(serials) > 0 {
		q.Keep = anySerial(serials)
	}
	if req.GetSince() != nil {
		q.Since = req.GetSince().AsTime()
		if from, err := r.IndexOf(q.Since.Add(-disorder)); err == nil { // otherwise the search names the damage
			q.From = from
		}
	}
	return r.Search(ctx, q, each)
}

// SearchLog streams the entries of the issuance log that match a request.
func (s *Service) SearchLog(q *adminv1.SearchLogRequest, out grpc.ServerStreamingServer[adminv1.LogEntry]) error {
	return s.read(out.Context(), "log search", func(slot *reader) error {
		r, err := s.openLog()
		if err != nil {
			return err
		}
		return Search(out.Context(), r, q, func(f verify.Found) error {
			return slot.send(func() error { return out.Send(&adminv1.LogEntry{Index: f.Index, Entry: f.Raw}) })
		})
	})
}

// ProveSerial returns the proof that the issuance log has a certificate, or says why it is absent.
func (s *Service) ProveSerial(ctx context.Context, q *adminv1.ProveSerialRequest) (*adminv1.SerialProof, error) {
	resp := new(adminv1.SerialProof)
	err := s.read(ctx, "log prove", func(*reader) error {
		if q.GetSerial() == "" {
			return status.Error(codes.InvalidArgument, "the serial is missing")
		}
		r, err := s.openLog()
		if err != nil {
			return err
		}
		p, err := r.Prove(ctx, q.GetSerial())
		if errors.Is(err, verify.ErrNotLogged) {
			resp.Absent = err.Error()
			return nil
		} else if err != nil {
			return err
		}
		resp.Proof, err = json.Marshal(p)
		return err
	})
	return resp, err
}
