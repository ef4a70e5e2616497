//! ACL requests, handled as by a Kafka broker without an authorizer.

use crate::wire::ErrorCode;
use crate::wire::access::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilterResult, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsResponse,
};

const DISABLED: i16 = ErrorCode::SecurityDisabled.number();
const REASON: &str = "this broker has no authorizer";

pub(super) fn describe() -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: DISABLED,
        error_message: Some(REASON.to_owned()),
        ..Default::default()
    }
}

pub(super) fn create(request: &CreateAclsRequest) -> CreateAclsResponse {
    let result = AclCreationResult { error_code: DISABLED, error_message: Some(REASON.to_owned()) };
    CreateAclsResponse { results: vec![result; request.creations.len()], ..Default::default() }
}

pub(super) fn delete(request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let error_message = Some(REASON.to_owned());
    let result = DeleteAclsFilterResult { error_code: DISABLED, error_message, matching_acls: Vec::new() };
    DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
}
