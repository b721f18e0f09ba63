package passes

import "testing"

func TestPasses(t *testing.T) { t.Log("log of a passing test") }

func TestSkips(t *testing.T) {
	t.Log("an earlier line")
	t.Skip("the reason")
}
