//! `DescribeAcls`, `CreateAcls` and `DeleteAcls`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::MAX_CHANGES;
use crate::core::admin::refused;
use crate::core::catalog::{
    Acl, CLUSTER, Catalog, CatalogChange, MAX_PATTERN, Operation, PatternType, Permission, ResourceType,
    Rule, WILDCARD,
};
use crate::core::{ApiError, ClientRequest, Core};
use crate::wire::access::{
    AclCreation, AclCreationResult, AclDescription, AclFilter, CreateAclsRequest, CreateAclsResponse,
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsResource, DescribeAclsResponse,
};
use crate::wire::{ErrorCode, Response};

/// Maximum number of ACLs in a cluster.
const MAX_ACLS: usize = 50_000;

/// Maximum number of filters per request. Each is compared with every ACL.
const MAX_FILTERS: usize = 1_000;

/// The only type of principal.
const USER: &str = "User:";

/// In a filter, matches every value of a numeric field.
const ANY: i8 = 1;

/// As the pattern type of a filter, matches every ACL that applies to the named resource.
const MATCH: i8 = 2;

impl Core {
    pub(in crate::core) fn describe_acls(&self, filter: &AclFilter) -> DescribeAclsResponse {
        let mut response = DescribeAclsResponse::default();
        let mut resources: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
        match matching(&self.state.catalog, filter) {
            Ok(acls) => {
                for Acl { user, pattern, rule } in acls {
                    resources.entry((rule.resource_type, pattern, rule.pattern_type)).or_default().push(
                        AclDescription {
                            principal: format!("{USER}{user}"),
                            host: rule.host,
                            operation: rule.operation.number(),
                            permission_type: rule.permission.number(),
                        },
                    );
                }
            }
            Err((code, message)) => {
                (response.error_code, response.error_message) = (code.number(), Some(message));
            }
        }
        for ((resource_type, resource_name, pattern_type), acls) in resources {
            let (resource_type, pattern_type) = (resource_type.number(), pattern_type.number());
            response.resources.push(DescribeAclsResource {
                resource_type,
                resource_name,
                pattern_type,
                acls,
            });
        }
        response
    }

    pub(in crate::core) fn create_acls(&mut self, incoming: &ClientRequest, request: &CreateAclsRequest) {
        let catalog = self.projected_catalog();
        let capacity = MAX_ACLS.saturating_sub(catalog.acls().count()).min(MAX_CHANGES);
        let mut added = BTreeSet::new();
        let results = request.creations.iter().map(|creation| {
            let checked = parse(creation).and_then(|acl| {
                if catalog.contains(&acl) || added.contains(&acl) {
                    return Ok(());
                }
                if added.len() >= capacity {
                    let message = format!(
                        "a request adds at most {MAX_CHANGES} ACLs, and a cluster has at most {MAX_ACLS}"
                    );
                    return refused(ErrorCode::PolicyViolation, message);
                }
                added.insert(acl);
                Ok(())
            });
            checked.err().map_or_else(AclCreationResult::default, |(code, message)| AclCreationResult {
                error_code: code.number(),
                error_message: Some(message),
            })
        });
        let response = CreateAclsResponse { results: results.collect(), ..Default::default() };
        let changes = added.into_iter().map(CatalogChange::AddAcl).collect();
        self.change_catalog(incoming, changes, Response::CreateAcls(response));
    }

    pub(in crate::core) fn delete_acls(&mut self, incoming: &ClientRequest, request: &DeleteAclsRequest) {
        let catalog = self.projected_catalog();
        let (mut removed, mut capacity) = (BTreeSet::new(), MAX_CHANGES);
        let too_many = || {
            let message = format!(
                "a request has at most {MAX_FILTERS} filters, which match at most {MAX_CHANGES} ACLs"
            );
            (ErrorCode::PolicyViolation, message)
        };
        let results = request.filters.iter().map(|filter| {
            let found = if request.filters.len() > MAX_FILTERS {
                Err(too_many())
            } else {
                matching(&catalog, filter)
            };
            let mut result = DeleteAclsFilterResult::default();
            match found.and_then(|acls| if acls.len() > capacity { Err(too_many()) } else { Ok(acls) }) {
                Ok(acls) => {
                    capacity -= acls.len();
                    result.matching_acls = acls.iter().map(deleted).collect();
                    removed.extend(acls);
                }
                Err((code, message)) => {
                    (result.error_code, result.error_message) = (code.number(), Some(message));
                }
            }
            result
        });
        let response = DeleteAclsResponse { filter_results: results.collect(), ..Default::default() };
        let changes = removed.into_iter().map(CatalogChange::RemoveAcl).collect();
        self.change_catalog(incoming, changes, Response::DeleteAcls(response));
    }
}

/// An ACL in one line.
pub(super) fn describe(Acl { user, pattern, rule }: &Acl) -> String {
    let Rule { resource_type, pattern_type, host, operation, permission } = rule;
    format!(
        "{permission:?} {USER}{user} from {host} {operation:?} on {pattern_type:?} {resource_type:?} {pattern}"
    )
}

/// Validates a new ACL. One that could never match is refused, since a denial would silently have no effect.
fn parse(creation: &AclCreation) -> Result<Acl, ApiError> {
    let invalid = |message: &str| (ErrorCode::InvalidRequest, message.to_owned());
    let AclCreation { resource_name: pattern, principal, host, .. } = creation;
    let rule = Rule {
        resource_type: ResourceType::of(creation.resource_type)
            .ok_or_else(|| invalid("an ACL needs a specific resource type"))?,
        pattern_type: PatternType::of(creation.resource_pattern_type)
            .ok_or_else(|| invalid("the pattern type of an ACL is literal or prefixed"))?,
        host: host.clone(),
        operation: Operation::of(creation.operation)
            .ok_or_else(|| invalid("an ACL needs a specific operation"))?,
        permission: Permission::of(creation.permission_type)
            .ok_or_else(|| invalid("the permission of an ACL is allow or deny"))?,
    };
    let user = principal.strip_prefix(USER).filter(|name| (1..=MAX_PATTERN).contains(&name.len()));
    let user = user.ok_or_else(|| invalid("a principal is User:NAME or User:*"))?;
    if user.starts_with("CN=") {
        Err(invalid("a certificate's principal is its common name alone: write User:NAME, without CN="))
    } else if !(1..=MAX_PATTERN).contains(&pattern.len()) {
        Err(invalid("the resource name of an ACL has 1 to 255 bytes"))
    } else if rule.resource_type == ResourceType::Cluster && pattern != CLUSTER {
        Err(invalid("the name of the cluster resource is kafka-cluster"))
    } else if host != WILDCARD && host.parse::<IpAddr>().is_err() {
        Err(invalid("the host of an ACL is an IP address or *"))
    } else {
        Ok(Acl { user: user.to_owned(), pattern: pattern.clone(), rule })
    }
}

fn matching(catalog: &Catalog, filter: &AclFilter) -> Result<Vec<Acl>, ApiError> {
    let &AclFilter { resource_type_filter, pattern_type_filter, operation, permission_type, .. } = filter;
    let is_known = (resource_type_filter == ANY || ResourceType::of(resource_type_filter).is_some())
        && (matches!(pattern_type_filter, ANY | MATCH) || PatternType::of(pattern_type_filter).is_some())
        && (operation == ANY || Operation::of(operation).is_some())
        && (permission_type == ANY || Permission::of(permission_type).is_some());
    if !is_known {
        return refused(ErrorCode::InvalidRequest, "the filter has an unknown type, operation or permission");
    }
    let is = |wanted: i8, number: i8| wanted == ANY || wanted == number;
    let found = catalog.acls().filter(|&(user, pattern, rule)| {
        let is_named = |name: &String| match (pattern_type_filter, rule.pattern_type) {
            (MATCH, PatternType::Literal) => pattern == name || pattern == WILDCARD,
            (MATCH, PatternType::Prefixed) => name.starts_with(pattern),
            _ => pattern == name,
        };
        is(resource_type_filter, rule.resource_type.number())
            && (pattern_type_filter == MATCH || is(pattern_type_filter, rule.pattern_type.number()))
            && is(operation, rule.operation.number())
            && is(permission_type, rule.permission.number())
            && filter.resource_name_filter.as_ref().is_none_or(is_named)
            && filter.principal_filter.as_ref().is_none_or(|it| it.strip_prefix(USER) == Some(user))
            && filter.host_filter.as_ref().is_none_or(|host| *host == rule.host)
    });
    let owned = |(user, pattern, rule): (&str, &str, &Rule)| Acl {
        user: user.to_owned(),
        pattern: pattern.to_owned(),
        rule: rule.clone(),
    };
    Ok(found.map(owned).collect())
}

fn deleted(Acl { user, pattern, rule }: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: rule.resource_type.number(),
        resource_name: pattern.clone(),
        pattern_type: rule.pattern_type.number(),
        principal: format!("{USER}{user}"),
        host: rule.host.clone(),
        operation: rule.operation.number(),
        permission_type: rule.permission.number(),
        ..Default::default()
    }
}
