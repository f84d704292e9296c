//! The encoding of users, ACLs and quotas in metadata records. A second tag follows the record's tag:
//!
//! ```text
//! 1 AclCreated   u8 each: resource type, pattern type, operation, permission; text name, text principal, text host
//! 2 AclDeleted   the same
//! 3 Credential   text user, u8 mechanism, u32 iterations, and unless that is 0: u8 size and salt, stored key, server key
//! 4 Quota        user, client id and ip, each: u8 0 none, 1 the default, 2 and a text; u8 kind, f64 rate or 0
//! ```

use super::{PayloadError, put_text};
use crate::access::{
    AccessRecord, Acl, EntityName, QuotaEntity, QuotaKind, QuotaRate, ScramCredential,
    ScramMechanism,
};
use crate::cursor::{Reader, Writer};
use crate::limits::TEXT_BYTES_MAX;
use crate::table_binding::{TableApi, TableBinding};

pub(super) fn put_access(writer: &mut Writer, record: &AccessRecord) -> Result<(), PayloadError> {
    match record {
        AccessRecord::AclCreated(acl) => put_acl(writer, ACL_CREATED, acl)?,
        AccessRecord::AclDeleted(acl) => put_acl(writer, ACL_DELETED, acl)?,
        AccessRecord::Credential {
            user,
            mechanism,
            credential,
        } => {
            writer.u8(CREDENTIAL);
            put_text(writer, "user name", user, TEXT_BYTES_MAX)?;
            writer.u8(mechanism.code().cast_unsigned());
            match credential {
                Some(credential) => put_credential(writer, *mechanism, credential)?,
                None => writer.u32(0),
            }
        }
        AccessRecord::Quota { entity, kind, rate } => {
            writer.u8(QUOTA);
            for (what, part) in [
                ("user name", &entity.user),
                ("client id", &entity.client_id),
                ("IP address", &entity.ip),
            ] {
                match part {
                    None => writer.u8(0),
                    Some(EntityName::Default) => writer.u8(1),
                    Some(EntityName::Named(name)) => {
                        writer.u8(2);
                        put_text(writer, what, name, TEXT_BYTES_MAX)?;
                    }
                }
            }

            writer.u8(kind.code().cast_unsigned());
            writer.u64(rate.map_or(0, |rate| rate.get().to_bits()));
        }
    }

    Ok(())
}

pub(super) fn get_access(reader: &mut Reader<'_>) -> Result<AccessRecord, PayloadError> {
    Ok(match reader.u8()? {
        ACL_CREATED => AccessRecord::AclCreated(get_acl(reader)?),
        ACL_DELETED => AccessRecord::AclDeleted(get_acl(reader)?),
        CREDENTIAL => {
            let user = reader.text(TEXT_BYTES_MAX)?.into();
            let mechanism = ScramMechanism::from_code(reader.u8()?).ok_or(NO_CREDENTIAL)?;
            AccessRecord::Credential {
                user,
                mechanism,
                credential: get_credential(reader, mechanism)?,
            }
        }
        QUOTA => AccessRecord::Quota {
            entity: QuotaEntity {
                user: get_part(reader)?,
                client_id: get_part(reader)?,
                ip: get_part(reader)?,
            },
            kind: QuotaKind::from_code(reader.u8()?).ok_or(NO_QUOTA)?,
            rate: match reader.u64()? {
                0 => None,
                bits => Some(QuotaRate::new(f64::from_bits(bits)).or(Err(NO_QUOTA))?),
            },
        },
        found => return Err(PayloadError::Tag { found }),
    })
}

pub(super) fn put_binding(writer: &mut Writer, binding: &TableBinding) -> Result<(), PayloadError> {
    let table = binding.table.as_deref().unwrap_or_default();

    put_text(writer, "user name", &binding.user, TEXT_BYTES_MAX)?;
    put_text(writer, "API name", binding.api.name(), TEXT_BYTES_MAX)?;
    put_text(writer, "table name", table, TEXT_BYTES_MAX)
}

pub(super) fn get_binding(reader: &mut Reader<'_>) -> Result<TableBinding, PayloadError> {
    let user = reader.text(TEXT_BYTES_MAX)?.into();
    let api = TableApi::named(&reader.text(TEXT_BYTES_MAX)?).ok_or(NO_BINDING)?;
    let table = reader.text(TEXT_BYTES_MAX)?;

    Ok(TableBinding {
        user,
        api,
        table: (!table.is_empty()).then(|| table.into()),
    })
}

fn put_acl(writer: &mut Writer, tag: u8, acl: &Acl) -> Result<(), PayloadError> {
    let texts = [&acl.pattern.name, &acl.principal, acl.hosts.as_str()];
    Acl::from_parts(acl.codes().map(i32::from), texts).or(Err(NO_ACL))?;
    writer.u8(tag);
    writer.bytes(&acl.codes().map(i8::cast_unsigned));
    texts
        .iter()
        .try_for_each(|text| put_text(writer, "name in the ACL", text, TEXT_BYTES_MAX))
}

fn get_acl(reader: &mut Reader<'_>) -> Result<Acl, PayloadError> {
    let codes = reader.array::<4>()?.map(i32::from);
    let mut text = || reader.text(TEXT_BYTES_MAX);
    Acl::from_parts(codes, [&text()?, &text()?, &text()?]).or(Err(NO_ACL))
}

fn put_credential(
    writer: &mut Writer,
    mechanism: ScramMechanism,
    credential: &ScramCredential,
) -> Result<(), PayloadError> {
    let ScramCredential {
        iterations,
        salt,
        stored_key,
        server_key,
    } = credential;
    if *iterations == 0 || [stored_key.len(), server_key.len()] != [mechanism.key_bytes(); 2] {
        return Err(NO_CREDENTIAL);
    }

    writer.u32(*iterations);
    writer.u8(u8::try_from(salt.len()).or(Err(NO_CREDENTIAL))?);
    for bytes in [salt, stored_key, server_key] {
        writer.bytes(bytes);
    }
    Ok(())
}

fn get_credential(
    reader: &mut Reader<'_>,
    mechanism: ScramMechanism,
) -> Result<Option<ScramCredential>, PayloadError> {
    let iterations = reader.u32()?;
    if iterations == 0 {
        return Ok(None);
    }

    let salt_bytes = reader.u8()?.into();
    Ok(Some(ScramCredential {
        iterations,
        salt: reader.bytes(salt_bytes)?.into(),
        stored_key: reader.bytes(mechanism.key_bytes())?.into(),
        server_key: reader.bytes(mechanism.key_bytes())?.into(),
    }))
}

fn get_part(reader: &mut Reader<'_>) -> Result<Option<EntityName>, PayloadError> {
    match reader.u8()? {
        0 => Ok(None),
        1 => Ok(Some(EntityName::Default)),
        2 => Ok(Some(EntityName::Named(reader.text(TEXT_BYTES_MAX)?.into()))),
        _ => Err(NO_QUOTA),
    }
}

const ACL_CREATED: u8 = 1;
const ACL_DELETED: u8 = 2;
const CREDENTIAL: u8 = 3;
const QUOTA: u8 = 4;

const NO_ACL: PayloadError = PayloadError::Invalid { what: "ACL" };
const NO_BINDING: PayloadError = PayloadError::Invalid { what: "binding" };
const NO_CREDENTIAL: PayloadError = PayloadError::Invalid { what: "credential" };
const NO_QUOTA: PayloadError = PayloadError::Invalid { what: "quota" };
