//! The arithmetic of `numeric` that Arrow lacks. It computes in 256 bits, and rounds halves away from
//! zero. An *unscaled* number is a decimal without its point: 12.5 with the scale 2 is 1250.

use super::arithmetic::{division_by_zero, too_many_digits};
use super::kernel::{Arguments, Kernel};
use super::math::float_value;
use super::number_casts::{float_as_decimal, unscaled_as_float};
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, Decimal256Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Int32Type, i256};
use datafusion::common::Result;
use millstream_schema::FREE_NUMERIC;
use std::iter::{successors, zip};
use std::sync::{Arc, LazyLock};

const NARROW_DIGITS: i32 = 38;
const WIDE_DIGITS: i32 = 76;
const FREE_SCALE: i32 = 18;
/// A result has 256 bits if its places would leave it fewer whole digits than this.
const WHOLE_DIGITS_MIN: i32 = 10;
/// A rounded product or quotient must keep this many digits, as many as a `real` has.
const KEPT_DIGITS_MIN: usize = 6;

pub(super) const KERNELS: &[&Kernel] = &[
    &DECIMAL_FORMULA,
    &ROUNDED_FORMULA,
    &DECIMAL_ROUND,
    &DECIMAL_POWER,
    &DECIMAL_LOG,
];

/// Takes a decimal, the symbol of an operator, and a decimal.
pub(crate) static DECIMAL_FORMULA: Kernel = Kernel {
    name: "decimal_formula",
    body: |args| formula(args, false),
};
/// Like [`DECIMAL_FORMULA`], and fails for a product or quotient that is too small for its places.
pub(crate) static ROUNDED_FORMULA: Kernel = Kernel {
    name: "rounded_formula",
    body: |args| formula(args, true),
};
/// Takes a decimal, the name of a function such as `floor`, and the number of places.
pub(crate) static DECIMAL_ROUND: Kernel = Kernel {
    name: "decimal_round",
    body: round,
};
pub(crate) static DECIMAL_POWER: Kernel = Kernel {
    name: "decimal_power",
    body: power,
};
/// Takes a decimal base and a decimal, or only the latter for the natural logarithm.
pub(crate) static DECIMAL_LOG: Kernel = Kernel {
    name: "decimal_log",
    body: logarithm,
};

static POWERS_OF_TEN: LazyLock<Vec<i256>> =
    LazyLock::new(|| successors(Some(i256::ONE), |it| it.checked_mul(10.into())).collect());

/// The digits that a decimal needs before and after its point.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) whole: i32,
    pub(crate) scale: i32,
    is_free: bool,
    /// Set if an operand has 256 bits. Only then does a result get more than 38 digits by default.
    is_wide: bool,
}

impl Size {
    /// The size of `numeric(38, 0)`.
    pub(crate) const WHOLE: Self = Self {
        whole: NARROW_DIGITS,
        scale: 0,
        is_free: false,
        is_wide: false,
    };

    /// Returns the size of a decimal. Any other layout counts as free.
    pub(crate) fn of(layout: &DataType) -> Self {
        use DataType::{Decimal32, Decimal64, Decimal128, Decimal256};
        match *layout {
            Decimal32(digits, scale)
            | Decimal64(digits, scale)
            | Decimal128(digits, scale)
            | Decimal256(digits, scale) => Self {
                whole: i32::from(digits) - i32::from(scale),
                scale: scale.into(),
                is_free: *layout == FREE_NUMERIC,
                is_wide: matches!(layout, Decimal256(..)),
            },
            _ => Self::of(&FREE_NUMERIC),
        }
    }

    /// Returns the layout with just these digits, if there is one.
    pub(crate) fn exact(whole: i64, scale: i64) -> Option<DataType> {
        match i32::try_from((whole + scale).max(1)).ok()? {
            digits @ ..=NARROW_DIGITS => Some(DataType::Decimal128(digits as u8, scale as i8)),
            digits @ ..=WIDE_DIGITS => Some(DataType::Decimal256(digits as u8, scale as i8)),
            _ => None,
        }
    }

    /// Returns the layout with this scale, and as many of the whole digits as fit.
    pub(crate) fn layout(self) -> DataType {
        let is_wide = self.is_wide || self.whole.min(WHOLE_DIGITS_MIN) + self.scale > NARROW_DIGITS;
        let digits = (self.whole + self.scale).max(1);
        let scale = self.scale as i8;
        if is_wide && digits > NARROW_DIGITS {
            return DataType::Decimal256(digits.min(WIDE_DIGITS) as u8, scale);
        }
        match DataType::Decimal128(digits.min(NARROW_DIGITS) as u8, scale) {
            _ if self.is_free && self.scale == FREE_SCALE => FREE_NUMERIC,
            FREE_NUMERIC => DataType::Decimal128(NARROW_DIGITS as u8 - 1, scale),
            layout => layout,
        }
    }

    pub(crate) const fn holds(self, other: Self) -> bool {
        self.whole >= other.whole && self.scale >= other.scale
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self {
            whole: self.whole.max(other.whole),
            scale: self.scale.max(other.scale),
            is_free: self.is_free || other.is_free,
            is_wide: self.is_wide || other.is_wide,
        }
    }

    pub(crate) const fn with_carry(mut self) -> Self {
        self.whole += 1;
        self
    }

    pub(crate) fn with_scale(mut self, places: i32) -> Self {
        self.scale = places.max(0);
        self.is_free = false;
        self
    }

    /// Returns the size of a product, or `None` if it has so many places that it is rounded.
    pub(crate) fn times(self, other: Self) -> Option<Self> {
        let both = self.union(other);
        let scale = self.scale + other.scale;
        (scale <= both.free().scale).then_some(Self {
            whole: self.whole + other.whole + 1,
            scale,
            ..both
        })
    }

    /// Like [`Self::times`], but factors that are not free keep all their places, while these leave
    /// room for the whole digits of a free number.
    pub(crate) fn times_exactly(self, other: Self) -> Option<Self> {
        let both = self.union(other);
        let scale = self.scale + other.scale;
        let whole = self.whole + other.whole + 1;
        let digits = whole.min(NARROW_DIGITS - FREE_SCALE) + scale;
        let exact = Self {
            whole,
            scale,
            is_free: false,
            is_wide: both.is_wide || digits > NARROW_DIGITS,
        };
        let fits = !both.is_free && digits <= WIDE_DIGITS;
        self.times(other).or(fits.then_some(exact))
    }

    /// Returns the size of a result whose scale is not known. It keeps places beyond the free ones.
    pub(crate) fn free(self) -> Self {
        Self {
            whole: WIDE_DIGITS,
            scale: self.scale.max(FREE_SCALE),
            is_free: true,
            ..self
        }
    }
}

/// Returns the unscaled numbers of decimals or integers, with their scale.
pub(super) fn unscaled(numbers: &ArrayRef) -> Result<(Decimal256Array, i64)> {
    let scale = Size::of(numbers.data_type()).scale.into();
    Ok(match numbers.data_type() {
        DataType::Decimal256(..) => (numbers.as_primitive().clone(), scale),
        DataType::Decimal128(..) => {
            let narrow = numbers.as_primitive::<Decimal128Type>();
            (narrow.unary(i256::from_i128), scale)
        }
        other => {
            let scale = if other.is_decimal() { scale } else { 0 };
            let wide = cast(numbers, &DataType::Decimal256(76, scale as i8))?;
            (wide.as_primitive().clone(), scale)
        }
    })
}

/// Returns unscaled numbers as decimals, or the error `overflow` for one with too many digits.
pub(super) fn decimals(
    numbers: &Decimal256Array,
    layout: &DataType,
    overflow: impl Fn(i256) -> Error,
) -> Result<ArrayRef> {
    let size = Size::of(layout);
    let limit = POWERS_OF_TEN[(size.whole + size.scale) as usize];
    let is_outside = |number: &i256| *number >= limit || *number <= limit.wrapping_neg();
    if let Some(number) = numbers.iter().flatten().find(is_outside) {
        return Err(overflow(number).into());
    }
    if size.is_wide {
        return Ok(Arc::new(numbers.clone().with_data_type(layout.clone())));
    }
    let narrow = numbers.unary::<_, Decimal128Type>(i256::as_i128);
    Ok(Arc::new(narrow.with_data_type(layout.clone())))
}

/// Multiplies by a power of ten, and rounds. Returns `None` on overflow.
pub(super) fn shifted(number: i256, places: i64) -> Option<i256> {
    match power_of_ten(places.abs()) {
        _ if places == 0 || number == i256::ZERO => Some(number),
        factor if places > 0 => number.checked_mul(factor?),
        Some(divisor) => Some(quotient(number, divisor)),
        None => Some(i256::ZERO),
    }
}

fn power_of_ten(exponent: i64) -> Option<i256> {
    POWERS_OF_TEN.get(usize::try_from(exponent).ok()?).copied()
}

/// Returns the nearest whole quotient. The divisor is not zero.
fn quotient(dividend: i256, divisor: i256) -> i256 {
    let whole = match (dividend.to_i128(), divisor.to_i128()) {
        (Some(dividend), Some(divisor @ 1..)) => i256::from_i128(dividend / divisor),
        _ => dividend.wrapping_div(divisor),
    };
    let rest = (dividend - whole.wrapping_mul(divisor)).wrapping_abs();
    if rest < divisor.wrapping_abs() - rest {
        whole
    } else if dividend.is_negative() == divisor.is_negative() {
        whole + i256::ONE
    } else {
        whole - i256::ONE
    }
}

/// Computes the unscaled result of each row without a null. `None` is an overflow.
fn each_row<T>(
    left: &Decimal256Array,
    right: impl IntoIterator<Item = Option<T>>,
    layout: &DataType,
    compute: impl Fn(i256, T) -> Result<Option<i256>, Error>,
) -> Result<ArrayRef> {
    let results = zip(left, right).map(|row| match row {
        (Some(left), Some(right)) => compute(left, right)?.ok_or_else(too_many_digits).map(Some),
        _ => Ok(None),
    });
    let results = results.collect::<Result<Decimal256Array, Error>>()?;
    decimals(&results, layout, |_| too_many_digits())
}

fn formula(args: &Arguments<'_>, keeps_digits: bool) -> Result<ArrayRef> {
    let (left, of_left) = unscaled(&args.column(0)?)?;
    let symbol = args.text(1);
    let (right, of_right) = unscaled(&args.column(2)?)?;
    let scale = i64::from(Size::of(args.result).scale);
    let compute = |left: i256, right: i256| {
        let aligned = || shifted(left, scale - of_left).zip(shifted(right, scale - of_right));
        match symbol {
            "*" => shifted(left.checked_mul(right)?, scale - of_left - of_right),
            "/" => Some(quotient(shifted(left, scale - of_left + of_right)?, right)),
            "%" => aligned().and_then(|(left, right)| left.checked_rem(right)),
            "+" => aligned().and_then(|(left, right)| left.checked_add(right)),
            _ => aligned().and_then(|(left, right)| left.checked_sub(right)),
        }
    };
    let is_exact = |left: i256, right: i256, result: i256| match symbol {
        "*" => shifted(result, of_left + of_right - scale) == left.checked_mul(right),
        _ => shifted(left, scale - of_left + of_right) == result.checked_mul(right),
    };
    let small = POWERS_OF_TEN[KEPT_DIGITS_MIN - 1];
    let divides = matches!(symbol, "/" | "%");
    each_row(&left, &right, args.result, |left, right| {
        if divides && right == i256::ZERO {
            return Err(division_by_zero());
        }
        let result = compute(left, right);
        let is_lost =
            |result: i256| result.wrapping_abs() < small && !is_exact(left, right, result);
        if keeps_digits && result.is_some_and(is_lost) {
            let [left, right] = [(left, of_left), (right, of_right)]
                .map(|(number, scale)| unscaled_as_float(number, scale));
            return Err(SqlState::OutOfRange.error(format!(
                "{left:?} {symbol} {right:?} is too small for a numeric with {scale} decimal places; use a type with more, such as numeric(50,40), or float8"
            )));
        }
        Ok(result)
    })
}

fn round(args: &Arguments<'_>) -> Result<ArrayRef> {
    let (numbers, given) = unscaled(&args.column(0)?)?;
    let name = args.text(1);
    let scale = i64::from(Size::of(args.result).scale);
    let places = args.column(2)?;
    let places = places.as_primitive::<Int32Type>();
    each_row(&numbers, places, args.result, |number, places| {
        let places = given.min(places.into());
        let unit = power_of_ten(given - places).unwrap_or(i256::MAX);
        let nearest = quotient(number, unit);
        let excess = nearest.wrapping_mul(unit).wrapping_sub(number).signum();
        let units = match name {
            "sign" => number.signum(),
            "floor" if excess.is_positive() => nearest - excess,
            "ceil" if excess.is_negative() => nearest - excess,
            "trunc" if excess == number.signum() => nearest - excess,
            _ => nearest,
        };
        Ok(shifted(units, scale - places))
    })
}

fn power(args: &Arguments<'_>) -> Result<ArrayRef> {
    let (bases, of_base) = unscaled(&args.column(0)?)?;
    let (exponents, of_exponent) = unscaled(&args.column(1)?)?;
    let scale = i64::from(Size::of(args.result).scale);
    each_row(&bases, &exponents, args.result, |base, exponent| {
        let whole = shifted(exponent, -of_exponent)
            .filter(|whole| shifted(*whole, of_exponent) == Some(exponent))
            .and_then(|whole| i32::try_from(whole.to_i128()?).ok());
        if let Some(whole) = whole.filter(|_| base != i256::ZERO) {
            return Ok(whole_power(Rounded::new(base, of_base), whole, scale));
        }
        let base = unscaled_as_float(base, of_base);
        let exponent = unscaled_as_float(exponent, of_exponent);
        float_as_decimal(float_value("power", &[base, exponent], true)?, scale)
    })
}

fn logarithm(args: &Arguments<'_>) -> Result<ArrayRef> {
    let count = args.values.len();
    let (bases, of_base) = unscaled(&args.column(0)?)?;
    let (numbers, of_number) = unscaled(&args.column(count - 1)?)?;
    each_row(&bases, &numbers, args.result, |base, number| {
        let floats = [
            unscaled_as_float(base, of_base),
            unscaled_as_float(number, of_number),
        ];
        float_value(
            if count == 1 { "ln" } else { "log" },
            &floats[..count],
            true,
        )?;
        let divisor = if count == 1 { 1.0 } else { ln(base, of_base) };
        float_as_decimal(ln(number, of_number) / divisor, FREE_SCALE.into())
    })
}

/// Near 1, the digits of a logarithm are those of the distance to 1, which a float would lose.
fn ln(number: i256, scale: i64) -> f64 {
    match shifted(i256::ONE, scale) {
        Some(one) if number > one >> 1 => unscaled_as_float(number - one, scale).ln_1p(),
        _ => unscaled_as_float(number, scale).ln(),
    }
}

/// A number with at most 38 significant digits, so that a product of two fits 256 bits.
#[derive(Clone, Copy)]
struct Rounded {
    unscaled: i256,
    scale: i64,
}

impl Rounded {
    fn new(unscaled: i256, scale: i64) -> Self {
        let digits = POWERS_OF_TEN.partition_point(|power| *power <= unscaled.wrapping_abs());
        let spare = digits.saturating_sub(NARROW_DIGITS as usize);
        Self {
            unscaled: quotient(unscaled, POWERS_OF_TEN[spare]),
            scale: scale - spare as i64,
        }
    }

    fn times(self, other: Self) -> Self {
        Self::new(self.unscaled * other.unscaled, self.scale + other.scale)
    }
}

/// Multiplies by squaring. The base is not zero.
fn whole_power(mut base: Rounded, exponent: i32, scale: i64) -> Option<i256> {
    let mut product = Rounded::new(i256::ONE, 0);
    let mut rest = exponent.unsigned_abs();
    while rest > 0 {
        if rest % 2 == 1 {
            product = product.times(base);
        }
        base = base.times(base);
        rest /= 2;
    }
    if exponent < 0 {
        let one = shifted(i256::ONE, scale + product.scale)?;
        return Some(quotient(one, product.unscaled));
    }
    shifted(product.unscaled, scale - product.scale)
}
