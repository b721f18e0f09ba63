// Package reference generates the manual's pages of limits and of reason codes, and checks them against the source.
//
// To change a page, edit its source in testdata and run:
//
//	go test ./test/reference -update
//
// In testdata/limits.txt, {{count DIRECTORY.NAME}} and {{size DIRECTORY.NAME}} stand for the value of a Go constant.
// The column "Tests" names the tests that check a limit. They must exist, and are left out of the page.
//
// testdata/reasons.yaml explains every reason code. The test finds the codes in the product's source, and fails if one
// has no explanation, or if an explained code no longer exists.
package reference
