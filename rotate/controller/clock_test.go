package controller

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

func TestRotationFromTheFutureIsRedated(t *testing.T) {
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now().UTC()
	ahead := now.AddDate(1, 0, 0)
	r := &document.Rotation{
		Started: ahead, Since: ahead.Add(time.Minute), Spread: ahead.Add(time.Minute), NotBefore: ahead.Add(time.Hour),
		Deadline:  ahead.Add(10 * time.Minute),
		Overrides: []document.Override{{Time: ahead}, {Time: ahead.Add(2 * time.Minute)}},
	}
	doc := document.New()
	doc.State(td).Rotation = r
	doc.Logs[0].DeclaredDead = &ahead
	if !isPostdated(doc, td, now) {
		t.Fatal("the times are not noticed")
	}
	if redate(doc, r, now); isPostdated(doc, td, now) || !r.Deadline.Equal(now.Add(10*time.Minute)) {
		t.Errorf("the rotation is %+v", r)
	}
	if !r.Overrides[0].Time.Before(r.Since) || r.Overrides[1].Time.Before(r.Since) {
		t.Errorf("only the second override is of the phase that began at %s: %+v", r.Since, r.Overrides)
	}
}
