//! Roles that belong to a service.

use super::*;

fn create(f: &mut Fixture, service: &str, suffix: Option<&str>) -> Result<String, IamError> {
    let mut params = vec![("AWSServiceName", service)];
    params.extend(suffix.map(|suffix| ("CustomSuffix", suffix)));
    let made = f.iam(&root(), Action::CreateServiceLinkedRole, &params)?;
    Ok(text(&made, &["Role", "Arn"]))
}

/// The key policies of Auto Scaling and EKS name them.
#[test]
fn a_key_policy_can_name_the_role_of_a_service() {
    let mut f = Fixture::new();
    let arn = create(&mut f, "autoscaling.amazonaws.com", None).unwrap();
    let expected = format!(
        "arn:aws:iam::{OWN}:role/aws-service-role/autoscaling.amazonaws.com/AWSServiceRoleForAutoScaling"
    );
    assert_eq!(arn, expected);
    let key = f.single().key_id;
    let policy = format!(
        r#"{{"Statement":[{{"Effect":"Allow","Principal":{{"AWS":["{OWN}","{arn}"]}},"Action":"kms:*","Resource":"*"}}]}}"#
    );
    f.call(requests::put_policy(&key, &policy)).unwrap();
    let own = create(&mut f, "autoscaling.amazonaws.com", Some("blue")).unwrap();
    assert_eq!(own, format!("{expected}_blue"));
    let refused = |f: &mut Fixture, service, suffix| create(f, service, suffix).unwrap_err();
    assert!(
        refused(&mut f, "eks.amazonaws.com", Some("blue"))
            .to_string()
            .contains("suffix")
    );
    assert!(
        refused(&mut f, "nobody.example", None)
            .to_string()
            .contains("not supported")
    );
}

#[test]
fn only_its_own_deletion_ends_it() {
    let mut f = Fixture::new();
    create(&mut f, "eks.amazonaws.com", None).unwrap();
    let name = [("RoleName", "AWSServiceRoleForAmazonEKS")];
    let policy = [
        name[0],
        ("PolicyArn", "arn:aws:iam::aws:policy/AdministratorAccess"),
    ];
    for (action, params) in [
        (Action::DeleteRole, &name[..]),
        (Action::AttachRolePolicy, &policy),
    ] {
        let error = f.iam(&root(), action, params).unwrap_err();
        assert!(matches!(error, IamError::UnmodifiableEntity(_)), "{error}");
    }
    assert!(f.iam(&root(), Action::GetRole, &name).is_ok());
    let deleted = f
        .iam(&root(), Action::DeleteServiceLinkedRole, &name)
        .unwrap();
    let task = text(&deleted, &["DeletionTaskId"]);
    let asked = [("DeletionTaskId", task.as_str())];
    let status = f.iam(&root(), Action::GetServiceLinkedRoleDeletionStatus, &asked);
    assert_eq!(text(&status.unwrap(), &["Status"]), "SUCCEEDED");
    assert!(f.iam(&root(), Action::GetRole, &name).is_err());
}
