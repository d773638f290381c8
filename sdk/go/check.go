package portcullis

import (
	"context"
	"encoding/json"
	"fmt"

	"google.golang.org/grpc/codes"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// Check asks whether a subject has a permission on a resource.
type Check struct {
	Subject    Ref
	Permission string
	Resource   Ref
	// Context has the parameters of caveats. It is optional.
	Context map[string]any
}

// Decision is the result of a check. Its zero value does not allow.
type Decision struct {
	// Outcome is allow, deny or conditional.
	Outcome pb.Decision
	// Missing has the caveat parameters on which a conditional decision depends.
	Missing []string
	// GrantID names a grant that allows the access, if one is needed.
	GrantID string
	// Evaluation has the revision and the node of the decision.
	Evaluation *pb.Evaluation
}

// Allowed reports whether access is allowed. It is false for a conditional decision.
func (d Decision) Allowed() bool {
	return d.Outcome == pb.Decision_DECISION_ALLOW
}

// BatchResult is the result of one check in a batch.
type BatchResult struct {
	Decision
	// Err is set if this check failed. The decision then does not allow.
	Err error
}

// ReadOption configures a check, a lookup or a read.
type ReadOption func(*readOptions)

type readOptions struct {
	consistency   *pb.Consistency
	relationships []string
}

// WithConsistency selects another mode than linearizable. A weaker one can allow access that has been revoked.
func WithConsistency(consistency *pb.Consistency) ReadOption {
	return func(options *readOptions) { options.consistency = consistency }
}

// WithContextualRelationships adds up to 100 relationships that hold for this check or lookup only, such as the groups in
// a user's token. In a batch, they apply to every check. Giving any requires the right `contextualize`.
func WithContextualRelationships(relationships ...Relationship) ReadOption {
	return func(options *readOptions) {
		for _, relationship := range relationships {
			options.relationships = append(options.relationships, string(relationship))
		}
	}
}

func readOptionsOf(options []ReadOption) readOptions {
	var read readOptions
	for _, option := range options {
		option(&read)
	}
	return read
}

// IsAllowed reports whether a subject has a permission on a resource. It returns false for a conditional decision, and
// with every error.
func (c *Client) IsAllowed(ctx context.Context, subject Ref, permission string, resource Ref, options ...ReadOption) (bool, error) {
	decision, err := c.Check(ctx, Check{Subject: subject, Permission: permission, Resource: resource}, options...)
	return decision.Allowed(), err
}

// Check returns the full decision. A denial is not an error.
func (c *Client) Check(ctx context.Context, check Check, options ...ReadOption) (Decision, error) {
	item, err := check.item()
	if err != nil {
		return Decision{}, err
	}
	var response *pb.CheckResponse
	// The contextual methods need another right, even without relationships.
	if read := readOptionsOf(options); len(read.relationships) > 0 {
		request := &pb.CheckContextualRequest{Item: item, Consistency: read.consistency, Relationships: read.relationships}
		response, err = pb.NewContextualAuthorizationClient(c).CheckContextual(ctx, request)
	} else {
		response, err = pb.NewAuthorizationClient(c).Check(ctx, &pb.CheckRequest{Item: item, Consistency: read.consistency})
	}
	if err != nil {
		return Decision{}, err
	}
	return decisionOf(response, response.Evaluation)
}

// CheckBatch evaluates up to 10,000 checks at one revision, and returns their results in the same order.
//
// If the checks only decide what to show, mark them so that their denials raise no alerts:
//
//	client.CheckBatch(metadata.AppendToOutgoingContext(ctx, "portcullis-purpose", "filter"), checks)
func (c *Client) CheckBatch(ctx context.Context, checks []Check, options ...ReadOption) ([]BatchResult, error) {
	var items []*pb.CheckItem
	for _, check := range checks {
		item, err := check.item()
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	response, err := c.batchCheck(ctx, items, readOptionsOf(options))
	if err != nil {
		return nil, err
	}
	if len(response.Results) != len(checks) {
		return nil, malformedResponse(fmt.Sprintf("has %d results for %d checks", len(response.Results), len(checks)))
	}
	results := make([]BatchResult, len(checks))
	for i, result := range response.Results {
		if result.ErrorReason != "" || result.ErrorMessage != "" {
			results[i].Err = &Error{Code: codeOfItem(result.ErrorReason), Reason: result.ErrorReason, Message: result.ErrorMessage}
		} else {
			results[i].Decision, results[i].Err = decisionOf(result, response.Evaluation)
		}
	}
	return results, nil
}

func (c *Client) batchCheck(ctx context.Context, items []*pb.CheckItem, read readOptions) (*pb.BatchCheckResponse, error) {
	if len(read.relationships) == 0 {
		return pb.NewAuthorizationClient(c).BatchCheck(ctx, &pb.BatchCheckRequest{Items: items, Consistency: read.consistency})
	}
	request := &pb.BatchCheckContextualRequest{Items: items, Consistency: read.consistency, Relationships: read.relationships}
	return pb.NewContextualAuthorizationClient(c).BatchCheckContextual(ctx, request)
}

func (c Check) item() (*pb.CheckItem, error) {
	encoded, err := encodeContext(c.Context)
	return &pb.CheckItem{Subject: string(c.Subject), Permission: c.Permission, Resource: string(c.Resource), Context: encoded}, err
}

func encodeContext(values map[string]any) (string, error) {
	if len(values) == 0 {
		return "", nil
	}
	encoded, err := json.Marshal(values)
	if err != nil {
		return "", invalid("cannot encode the caveat context: %w", err)
	}
	return string(encoded), nil
}

type checkResult interface {
	GetDecision() pb.Decision
	GetMissing() []string
	GetGrantId() string
}

func decisionOf(result checkResult, evaluation *pb.Evaluation) (Decision, error) {
	switch outcome := result.GetDecision(); outcome {
	case pb.Decision_DECISION_ALLOW, pb.Decision_DECISION_DENY, pb.Decision_DECISION_CONDITIONAL:
		return Decision{Outcome: outcome, Missing: result.GetMissing(), GrantID: result.GetGrantId(), Evaluation: evaluation}, nil
	default:
		return Decision{}, malformedResponse(fmt.Sprintf("has the unknown decision %d", outcome))
	}
}

// codeOfItem supplies the code that the error of a batch's item lacks.
func codeOfItem(reason string) codes.Code {
	switch reason {
	case "INVALID_FIELD", "CAVEAT_EVALUATION_FAILED":
		return codes.InvalidArgument
	case "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "NESTING_EXCEEDED":
		return codes.ResourceExhausted
	case "ANSWER_CHANGING":
		return codes.Unavailable
	default:
		return codes.FailedPrecondition
	}
}
