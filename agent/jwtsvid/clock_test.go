package jwtsvid

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

func TestTokenIsReplacedAfterTheClockIsSetBack(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		wall := clocktest.New(r.t)
		wall.Set(2 * time.Hour)
		wall.Do(func() {
			first := r.get(s, "a")
			wall.Set(0)
			r.check(r.get(s, "a") != first, "a token from the future is served")
		})
	})
}

func TestTokenFromTheFutureIsRejected(t *testing.T) {
	inRig(t, func(_ *rig, s *Source) {
		at := time.Now().Add(time.Hour)
		_, err := s.entryOf(&chanceryv1.SignJWTResponse{
			Token: "e30." + encode(fmt.Sprintf(`{"iat":%d}`, at.Unix())) + ".c2ln", SpiffeId: web.String(),
			Expires: timestamppb.New(at.Add(ttl)),
		})
		if err == nil || !strings.Contains(err.Error(), "check both clocks") {
			t.Errorf("the error is %v", err)
		}
	})
}
