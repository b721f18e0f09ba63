// Package console tests `chancery ui` in Chromium, against a real server and real agents.
//
// If CHANCERY_SCREENSHOTS names a directory, the test writes a screenshot of each page and theme there.
// docs/console.png is its overview-light.png, without the footer.
package console
