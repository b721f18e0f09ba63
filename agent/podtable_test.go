package agent

import "testing"

func TestAPodTableIsCompleteOnlyWhileItsStreamIsOpen(t *testing.T) {
	var table podTable
	old := &pod{uid: "old"}
	table.add(old)
	table.add(&pod{uid: "web"})
	if table.mayBeIncomplete() == nil {
		t.Error("cached pods count as a complete list")
	}
	table.completeList(map[string]*pod{"old": old})
	if table.mayBeIncomplete() != nil || table.find("", "", "old") != nil || table.find("", "", "web") == nil {
		t.Errorf("after a list: %+v", table)
	}
}
