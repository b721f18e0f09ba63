package fleet

import (
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/csr"
)

func TestTheParentRefusesOnlyADownstreamServerThatIsTooOld(t *testing.T) {
	own, _ := metadata.FromOutgoingContext(withHeaders(t.Context()))
	if got := own.Get("chancery-protocol"); len(got) != 1 {
		t.Errorf("this release sends the protocols %q", got)
	}
	for name, headers := range map[string]metadata.MD{"this release": own, "0.9.0": metadata.Pairs("chancery-deltas", "1")} {
		if err := checkProtocol(metadata.NewIncomingContext(t.Context(), headers)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	old := metadata.NewIncomingContext(t.Context(), metadata.Pairs("chancery-protocol", "8"))
	err := NewService(Env{}).streams.Follow(old, csr.Caller{}, nil)
	if !strings.Contains(status.Convert(err).Message(), "upgrade the downstream server to 0.9.0") {
		t.Errorf("an older one: %v", err)
	}
}
