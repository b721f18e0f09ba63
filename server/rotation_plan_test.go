package server

import (
	"context"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/server/adminapi"
)

func TestPlanSaysThatTheStatusRecordIsMissing(t *testing.T) {
	srv, stop := started(t, "")
	defer stop()
	d := adminapi.OpenRotations(adminapi.RotationsConfig{
		Manager:       srv.rotation,
		ActorOf:       func(context.Context) (string, error) { return "admin", nil },
		RecordRead:    func(string, string) {},
		StatusRecords: statusrecord.Open(statusrecord.Config{Replica: "a"}),
	})
	plan, err := d.PlanRotation(t.Context(), &chanceryv1.StartRotationRequest{Kind: "root"})
	if err != nil || !strings.Contains(strings.Join(plan.GetNotes(), "\n"), "may wait longer than shown") {
		t.Errorf("the plan is %v, with the error %v", plan, err)
	}
}
