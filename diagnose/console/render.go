package console

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode"
)

//go:embed templates/*.html assets/*.css assets/*.js assets/*.svg
var files embed.FS

// parseTemplates parses the console's own templates, and then those of the extensions.
func parseTemplates(extensions []Extension) (*template.Template, error) {
	const pattern = "templates/*.html"
	all := template.Must(template.New("").Funcs(templateFuncs).ParseFS(files, pattern))
	for _, x := range extensions {
		if _, err := all.ParseFS(x.Files, pattern); err != nil {
			return nil, fmt.Errorf("parsing the templates of an extension: %w", err)
		}
	}
	return all, nil
}

// assetTypes does not depend on the machine's MIME database, which is often wrong on Windows.
var assetTypes = map[string]string{
	"console.css": "text/css; charset=utf-8", "live.js": "text/javascript; charset=utf-8", "icon.svg": "image/svg+xml",
}

// serveAssets returns the handler of the assets. The style sheet ends with the styles of the extensions.
func serveAssets(extensions []Extension) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		if assetTypes[name] == "" {
			http.NotFound(w, r)
			return
		}
		content, _ := files.ReadFile("assets/" + name) // it is embedded
		if name == "console.css" {
			for _, x := range extensions {
				content = append(content, x.Styles...)
			}
		}
		w.Header().Set("Content-Type", assetTypes[name])
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
	}
}

// render executes the named template, and sends the result with the given status code.
func render(w http.ResponseWriter, templates *template.Template, code int, name string, data any) {
	var b strings.Builder
	if err := templates.ExecuteTemplate(&b, name, data); err != nil {
		http.Error(w, "Rendering the page failed: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	io.WriteString(w, adaptToWidth(strings.Map(visible, b.String())))
}

// visible replaces control and format characters, with which a name could hide or reorder the text around it.
func visible(r rune) rune {
	if r == '\n' || r == '\r' || r == '\t' || unicode.IsGraphic(r) {
		return r
	}
	return unicode.ReplacementChar
}
