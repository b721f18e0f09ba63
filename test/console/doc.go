// Package console tests `chancery ui` in Chromium, against a real server and real agents.
//
// If CHANCERY_SCREENSHOTS names a directory, the tests write a screenshot of each page and theme there. To retake the
// one in the manual:
//
//	CHANCERY_SCREENSHOTS=$PWD/bin/screenshots go test ./test/console -run Screenshot
//	cp bin/screenshots/console.png docs/operate/
package console
