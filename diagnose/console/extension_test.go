package console

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/chancery-project/chancery/diagnose/console/consoletest"
)

// greeter is an extension with one page.
var greeter = Extension{
	Pages: []Page{{Path: "hello", Title: "Hello", Template: "hello",
		Load: func(_ context.Context, visit *Visit, query url.Values) (any, error) {
			visit.AddGap("Some are asleep.")
			return query.Get("to") + " of " + visit.State().TrustDomain, nil
		}}},
	Files: fstest.MapFS{"templates/hello.html": {
		Data: []byte(`{{define "hello"}}{{template "top" .}}Hello, {{.Data}}{{template "bottom" .}}{{end}}`),
	}},
	Styles: ".hello { color: green; }",
}

func TestAnExtensionAddsPagesAndStyles(t *testing.T) {
	address := (&fakeReplica{Name: "a"}).serve(t)
	c, _ := newConsole(t, greeter)
	c.servers.address = consoletest.Address(address)
	browser := consoletest.SignIn(t, c, c.URL())
	browser.Read("hello?to=all", "Hello, all of example.org", "Some are asleep.")
	browser.Read("nodes", `href="./hello"`)
	styles := request(c, c.session.origin+"/assets/console.css").Body.String()
	if !strings.Contains(styles, ".masthead") || !strings.HasSuffix(styles, greeter.Styles) {
		t.Errorf("the style sheet lacks the console's or the extension's styles:\n%s", styles)
	}
	if body := browse(t, address)("hello", "There is no such page"); strings.Contains(body, "Hello") {
		t.Errorf("a console without the extension has its page:\n%s", body)
	}
}
