package main

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	"portcullis.invalid/portcullis"
	pb "portcullis.invalid/portcullis/portcullisv1"
)

type driver struct {
	client *portcullis.Client
}

func (d *driver) execute(ctx context.Context, r request) (any, error) {
	client, contextual := d.client, portcullis.WithContextualRelationships(r.Relationships...)
	switch r.Op {
	case "connect":
		return nil, d.connect(r)
	case "object":
		// Object cannot fail. Its result is invalid instead, for every call and for ParseObject.
		ref := portcullis.Object(r.Type, r.ID)
		_, _, err := portcullis.ParseObject(ref)
		return ref, err
	case "parse_object":
		objectType, id, err := portcullis.ParseObject(r.Object)
		return object{"type": objectType, "id": id}, err
	case "check":
		result, err := client.Check(ctx, r.Check, contextual)
		return decision(result), err
	case "is_allowed":
		return client.IsAllowed(ctx, r.Subject, r.Permission, r.Resource, contextual)
	case "check_batch":
		results, err := client.CheckBatch(ctx, r.Items, contextual)
		return each(results, batchResult), err
	case "lookup_resources":
		found, err := collect(client.LookupResources(ctx, r.resourceLookup(), contextual))
		return each(found, func(f portcullis.FoundResource) any {
			return object{"resource": f.Resource, "missing": list(f.Missing)}
		}), err
	case "lookup_subjects":
		found, err := collect(client.LookupSubjects(ctx, portcullis.SubjectLookup{
			Resource: r.Resource, Permission: r.Permission, SubjectType: r.SubjectType, Context: r.Context,
			NotStrict: r.isNotStrict(), IncludeConditional: true,
		}, contextual))
		return each(found, func(f portcullis.FoundSubject) any {
			excluded := each(f.Excluded, func(f portcullis.FoundSubject) any { return f.Subject })
			return object{"subject": f.Subject, "missing": list(f.Missing), "excluded": excluded}
		}), err
	case "grant":
		grant, err := client.Grant(ctx, portcullis.Grant{Subject: r.Subject, Role: r.Role, Scope: r.Scope, Duration: r.duration()}, r.writeOptions()...)
		return grant.GetId(), err
	case "revoke":
		return nil, client.Revoke(ctx, r.ID)
	case "write":
		written, err := client.WriteRelationships(ctx, r.Updates, r.writeOptions()...)
		return object{"token": written.GetPosition().GetToken(), "created": written.GetCreated(), "deleted": written.GetDeleted()}, err
	case "read":
		relationships, err := collect(client.ReadRelationships(ctx, r.filter()))
		return list(relationships), err
	case "delete":
		deleted, err := client.DeleteRelationships(ctx, r.filter())
		return object{"deleted": deleted.GetDeleted()}, err
	case "replace_subjects":
		replaced, err := client.ReplaceSubjects(ctx, r.Resource, r.Relation, r.Subjects)
		return object{"created": replaced.GetCreated(), "deleted": replaced.GetDeleted()}, err
	case "delete_object":
		deleted, err := client.DeleteObject(ctx, r.Object)
		return object{"deleted": deleted.GetDeleted(), "revoked": deleted.GetRevoked()}, err
	case "write_schema":
		return nil, client.WriteSchema(ctx, r.Schema)
	case "create_role":
		return nil, client.CreateRole(ctx, r.ID, r.Permissions)
	case "read_schema":
		read, err := pb.NewSchemasClient(client).ReadSchema(ctx, &pb.ReadSchemaRequest{})
		return read.GetSchema(), err
	case "create_webhook":
		_, err := pb.NewWebhooksClient(client).CreateWebhook(ctx, &pb.CreateWebhookRequest{Id: r.ID, Url: r.URL})
		return nil, err
	case "rotate_webhook_secret":
		request := &pb.RotateWebhookSecretRequest{Id: r.ID}
		if r.IdempotencyKey != nil {
			request.Options = &pb.WriteOptions{IdempotencyKey: *r.IdempotencyKey}
		}
		_, err := pb.NewWebhooksClient(client).RotateWebhookSecret(ctx, request)
		return nil, err
	case "watch":
		return d.watch(ctx, r)
	case "load":
		return d.load(ctx, r), nil
	default:
		return nil, fmt.Errorf("unknown operation `%s`", r.Op)
	}
}

func (d *driver) connect(r request) (err error) {
	if d.client != nil {
		d.client.Close()
	}
	d.client, err = portcullis.New(r.options())
	if err == nil && r.Tenant != nil {
		d.client = d.client.ForTenant(*r.Tenant)
	}
	return err
}

func (d *driver) watch(ctx context.Context, r request) (any, error) {
	commits := []object{}
	for message, err := range d.client.Watch(ctx, portcullis.Watch{}.After(r.Since)) {
		if err != nil {
			return nil, err
		}
		if !message.IsCheckpoint {
			commits = append(commits, object{"token": message.Position.Token, "changes": each(message.Changes, change)})
		}
		if len(commits) == r.Commits {
			break
		}
	}
	return commits, nil
}

func (d *driver) load(ctx context.Context, r request) any {
	var workers sync.WaitGroup
	var mu sync.Mutex
	counts, messages := map[bool]int{}, []string{}
	end := time.Now().Add(*r.duration())
	for range r.Workers {
		workers.Go(func() {
			for ; time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				isAllowed, err := d.client.IsAllowed(ctx, r.Subject, r.Permission, r.Resource)
				mu.Lock()
				if err != nil {
					messages = append(messages, err.Error())
				} else {
					counts[isAllowed]++
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return object{"allowed": counts[true], "denied": counts[false], "errors": messages}
}

func decision(d portcullis.Decision) object {
	return object{"decision": strings.ToLower(strings.TrimPrefix(d.Outcome.String(), "DECISION_")), "missing": list(d.Missing)}
}

func batchResult(result portcullis.BatchResult) any {
	fields := decision(result.Decision)
	fields["reason"] = portcullis.Reason(result.Err)
	if result.Err != nil {
		fields["decision"] = "error"
	}
	return fields
}

func change(c *pb.Change) any {
	switch c := c.Change.(type) {
	case *pb.Change_RelationshipTouched:
		return "touch " + c.RelationshipTouched
	case *pb.Change_RelationshipDeleted:
		return "delete " + c.RelationshipDeleted
	case *pb.Change_Grant:
		return "grant " + c.Grant.Id
	default:
		return "other"
	}
}

func collect[T any](results iter.Seq2[T, error]) (all []T, err error) {
	for result, err := range results {
		if err != nil {
			return nil, err
		}
		all = append(all, result)
	}
	return all, nil
}

func each[T any](items []T, convert func(T) any) []any {
	converted := []any{}
	for _, item := range items {
		converted = append(converted, convert(item))
	}
	return converted
}

// list keeps an empty slice from becoming `null`.
func list[T any](items []T) []T {
	return append([]T{}, items...)
}
