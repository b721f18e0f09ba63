package satoken

import (
	"encoding/base64"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestSignaturesReturnOnlyASignedPayload(t *testing.T) {
	s := NewSignatures(opener(tokentest.File(t, tokentest.KeySet(t, "p256"))), time.Hour, slog.New(slog.DiscardHandler))
	sign := func(claims any) string { return tokentest.Sign(t, "p256", "p256", jose.ES256, claims) }
	encode := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	good := strings.Split(sign("good"), ".")
	for token, reason := range map[string]string{
		sign("good"):                        "",
		sign(strings.Repeat("a", maxToken)): csr.ReasonTokenMalformed,
		"no token":                          csr.ReasonTokenMalformed,
		encode(`{"alg":"XS256","kid":"p256"}`) + "." + good[1] + "." + good[2]: csr.ReasonTokenKey,
		good[0] + "." + encode(`"evil"`) + "." + good[2]:                       csr.ReasonTokenSignature,
	} {
		payload, err := s.Verify(t.Context(), token)
		tokentest.WantDenial(t, err, codes.Unauthenticated, reason)
		if (string(payload) == `"good"`) != (reason == "") {
			t.Errorf("with the reason %q, the payload is %q", reason, payload)
		}
	}
}
