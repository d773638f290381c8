package main

import (
	"context"
	"time"

	"portcullis.invalid/portcullis"
)

// request has the fields of all operations.
type request struct {
	Op string

	Endpoints        []string
	Tenant           *string
	TimeoutMS        int    `json:"timeout_ms"`
	MaxDecisionAgeMS int    `json:"max_decision_age_ms"`
	CAFile           string `json:"ca_file"`
	APIKey           string `json:"api_key"`
	Token            *string
	CertificateFile  string `json:"certificate_file"`
	KeyFile          string `json:"key_file"`

	portcullis.Check
	Items []portcullis.Check

	Type, ID, Role, Relation, Schema, Since, URL string
	Object, Scope                                portcullis.Ref
	Within                                       *portcullis.Ref
	Relationships                                []portcullis.Relationship
	ResourceType                                 string `json:"resource_type"`
	SubjectType                                  string `json:"subject_type"`
	Strict                                       *bool
	DurationMS                                   *int    `json:"duration_ms"`
	IdempotencyKey                               *string `json:"idempotency_key"`
	Subjects                                     []portcullis.Ref
	Permissions                                  []string
	Commits, Workers                             int

	portcullis.Updates
	Filter struct {
		ResourceType *string `json:"resource_type"`
		ResourceID   *string `json:"resource_id"`
		Relation     *string
		Subject      *portcullis.Ref
	}
}

func (r request) options() portcullis.Options {
	options := portcullis.Options{
		Endpoints: r.Endpoints, Timeout: milliseconds(r.TimeoutMS), MaxDecisionAge: milliseconds(r.MaxDecisionAgeMS),
		CAFile: r.CAFile, APIKey: r.APIKey, CertificateFile: r.CertificateFile, KeyFile: r.KeyFile,
	}
	if r.Token != nil {
		options.Token = func(context.Context) (string, error) { return *r.Token, nil }
	}
	return options
}

func (r request) filter() (filter portcullis.Filter) {
	switch given := r.Filter; {
	case given.ResourceID != nil:
		filter = portcullis.ByResource(portcullis.Ref(*given.ResourceType + ":" + *given.ResourceID))
	case given.ResourceType != nil:
		filter = portcullis.ByResourceType(*given.ResourceType)
	}
	if r.Filter.Relation != nil {
		filter = filter.AndRelation(*r.Filter.Relation)
	}
	if r.Filter.Subject != nil {
		filter = filter.AndSubject(*r.Filter.Subject)
	}
	return filter
}

func (r request) resourceLookup() portcullis.ResourceLookup {
	lookup := portcullis.ResourceLookup{
		Subject: r.Subject, Permission: r.Permission, ResourceType: r.ResourceType, Context: r.Context,
		NotStrict: r.isNotStrict(), IncludeConditional: true,
	}
	if r.Within != nil {
		return lookup.LimitedTo(*r.Within)
	}
	return lookup
}

func (r request) writeOptions() []portcullis.WriteOption {
	if r.IdempotencyKey == nil {
		return nil
	}
	return []portcullis.WriteOption{portcullis.IdempotencyKey(*r.IdempotencyKey)}
}

func (r request) duration() *time.Duration {
	if r.DurationMS == nil {
		return nil
	}
	return new(milliseconds(*r.DurationMS))
}

func (r request) isNotStrict() bool {
	return r.Strict != nil && !*r.Strict
}

func milliseconds(count int) time.Duration {
	return time.Duration(count) * time.Millisecond
}
