// Package compat checks the rule for releases: this tree runs beside the previous release and rolls back to it, and it
// opens the data of every release.
//
// releases.txt names the previous release, by its commit and its tool in test/tools/install.sh. The tests compare its
// commands, config keys, metrics, RPCs and chart with this tree's, and run its programs beside this tree's.
//
// # Fixtures
//
// testdata has what each release has stored, in files named after the cases of TestStored. A case has two halves. A method of
// recorder has the release write files, and the method of fixture with the same name has this tree use them.
//
// A fixture has the directories of its programs, a dump of its PostgreSQL database or its Kubernetes objects, and the
// answers that the release gave on that data. Its keys are test keys. To read one, run `tar --zstd -xf FILE`.
//
// Certificates expire, so a fixture is opened at its recorded time. The test, this tree's binary and the store all get
// a clock that starts there; see clock_test.go. Fixtures name the user who recorded them, who is root.
//
// Four cases are megabytes large, and their formats have not changed since their first release. Only that release's
// fixture has them whole; see recorder.omit.
//
// # Recording a release
//
// Give TestStored a case for each file or format that the release has added. The recorder fails for a file that no case
// names. Then put the release in releases.txt, and run this as root:
//
//	bash test/tools/install.sh TOOL
//	CHANCERY_FULL=1 go test ./test/compat -run TestRecord -record testdata/VERSION
//
// Keep the fixtures of the new cases, and of those whose files have other names or fields than in the release before.
// List the latter in the variable changed. Releases up to 0.8.0 have a fixture of every case.
//
// Never record a release again. TestRecord also opens what it has recorded. Without -record, it keeps nothing.
package compat
