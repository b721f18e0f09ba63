package passes

import "testing"

func TestPasses(t *testing.T) { t.Log("log of a passing test") }
