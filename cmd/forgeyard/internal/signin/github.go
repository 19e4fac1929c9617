// This file implements sign-in with GitHub, which does not offer OpenID Connect for users. It uses GitHub's OAuth flow,
// and treats organisations and teams as groups.

package signin

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/google/go-github/v93/github"
	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
)

// maxGitHubPages guards against endless pagination. A page has 100 entries.
const maxGitHubPages = 50

func (p provider) gitHubConfig(redirect string) oauth2.Config {
	base := strings.TrimSuffix(p.Issuer, "/")
	return oauth2.Config{
		ClientID: p.ClientID, RedirectURL: redirect, Scopes: []string{"read:org"},
		Endpoint: oauth2.Endpoint{AuthURL: base + "/login/oauth/authorize", TokenURL: base + "/login/oauth/access_token", AuthStyle: oauth2.AuthStyleInParams},
	}
}

// gitHubPerson asks GitHub who has signed in. It maps an organisation to a group such as "acme", and a team to a group such as "acme:ops".
func (p provider) gitHubPerson(ctx context.Context, c connection, tokens *oauth2.Token) (who person, err error) {
	options := []github.ClientOptionsFunc{github.WithHTTPClient(oauth2.NewClient(c.ctx, oauth2.StaticTokenSource(tokens)))}
	if base := strings.TrimSuffix(p.Issuer, "/"); base != config.GitHubIssuer {
		options = append(options, github.WithEnterpriseURLs(base, base))
	}
	api, err := github.NewClient(options...)
	if err != nil {
		return who, errProviderDown.Because("the request to GitHub failed: %.300v", err)
	}
	user, _, err := api.Users.Get(ctx, "")
	if err != nil {
		return who, errProviderDown.Because("the request to GitHub failed: %.300v", err)
	}
	if who.name = user.GetLogin(); who.name == "" || who.name != fsm.Clip(who.name, maxPersonName) {
		return who, errRefused.Because("GitHub did not return a usable user name")
	}
	var memberOf []string
	err = eachPage(func(page github.ListOptions) (*github.Response, error) {
		// List only active memberships, because a person who has only been invited is not a member yet.
		memberships, res, err := api.Organizations.ListOrgMemberships(ctx, &github.ListOrgMembershipsOptions{State: "active", ListOptions: page})
		for _, m := range memberships {
			if m.GetState() == "active" && m.GetRole() != "billing_manager" {
				memberOf = append(memberOf, m.GetOrganization().GetLogin())
			}
		}
		return res, err
	})
	if err == nil {
		err = eachPage(func(page github.ListOptions) (*github.Response, error) {
			teams, res, err := api.Teams.ListUserTeams(ctx, &page)
			for _, t := range teams {
				memberOf = append(memberOf, t.GetOrganization().GetLogin()+":"+t.GetSlug())
			}
			return res, err
		})
	}
	if err != nil {
		return who, errProviderDown.Because("the request to GitHub failed: %.300v", err)
	}
	for _, group := range slices.Sorted(maps.Keys(p.Groups)) {
		if len(p.Groups[group]) > 0 && slices.ContainsFunc(memberOf, func(name string) bool { return strings.EqualFold(name, group) }) {
			who.groups = append(who.groups, group)
		}
	}
	if who.groups == nil {
		return who, errNoGroup.Because("%s is in no organisation or team that has a permission here; GitHub reports these memberships: %.300q",
			who.name, memberOf).
			Hinted("ask an owner of the organisation to approve this OAuth app, because it cannot see memberships until then; " +
				"api.oidc.groups names a team as ORGANISATION:SLUG")
	}
	return who, nil
}

func eachPage(read func(github.ListOptions) (*github.Response, error)) error {
	page := github.ListOptions{PerPage: 100}
	for range maxGitHubPages {
		res, err := read(page)
		if err != nil || res.NextPage == 0 {
			return err
		}
		page.Page = res.NextPage
	}
	return nil
}
