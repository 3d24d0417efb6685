package pages

import (
	"context"
	"net/http"
	"net/url"
)

// VersionsPath is the path of the page with the version of each member that answers, by name.
const VersionsPath = "/debug/versions"

// serveStats serves the node's Stats, or with ?version only its version.
func (p *Pages) serveStats(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("version") {
		version, _ := Build()
		writeJSON(w, versionOnly{version})
		return
	}
	writeJSON(w, p.stats(p.shown.Load().node))
}

// versionOnly is the part of Stats that has the version.
type versionOnly struct {
	Version string `json:"version"`
}

func (s *shownNode) serveVersions(w http.ResponseWriter, r *http.Request) {
	self, all := s.node.Self().Name, s.node.Members()
	docs, versions := make([]versionOnly, len(all)), map[string]string{}
	errs := forEachMember(r.Context(), all, func(ctx context.Context, i int) error {
		if all[i].Name == self {
			docs[i].Version, _ = Build()
			return nil
		}
		return s.ask(ctx, all[i], StatsPath, url.Values{"version": {""}}, &docs[i])
	})
	for i, m := range all {
		if errs[i] == nil {
			versions[m.Name] = docs[i].Version
		}
	}
	writeJSON(w, versions)
}
